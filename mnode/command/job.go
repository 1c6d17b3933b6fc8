package command

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file counts the attempts of stored jobs, and decides when a job is parked. [meta.Job] shows
// the states.

const (
	// maxDeleteFailures parks a DELETE whose host has died this often without evidence of a crash. Its
	// attempts are too short for that to be chance. Other jobs take hours, and see many restarts.
	maxDeleteFailures = 3
	// maxParkedJobs bounds the parked jobs, each of which may hold 1 MiB of text. One more removes the oldest.
	maxParkedJobs = 8
)

// BeginAttempt counts an attempt. Its host starts to work only after this command has succeeded.
type BeginAttempt struct {
	Job     uint64
	Attempt meta.Attempt
}

func (c BeginAttempt) apply(v *meta.View, _ time.Time) meta.Result {
	if _, stored := v.StoredWork()[c.Job]; !stored {
		return Reject(meta.CodeNoTransaction, "transaction %d has ended", c.Job)
	}
	if v.Blocks(c.Job, c.Attempt) {
		return Reject(meta.CodeConflict, "another host is working on transaction %d", c.Job)
	}
	if j := mutableJob(v, c.Job); !slices.Contains(j.Running, c.Attempt) {
		j.Attempts++
		j.Running = append(slices.Clip(j.Running), c.Attempt)
	}
	return meta.Result{}
}

// AttemptEnd is the way in which an attempt has ended.
type AttemptEnd uint8

// The ends of an attempt.
const (
	Returned AttemptEnd = iota // its process has survived it
	Lost                       // its process was killed, lost its power, or is unreachable
	Crashed                    // its process panicked or ran out of memory
)

// EndAttempt records the end of an attempt, and parks the job if it may have caused that end.
type EndAttempt struct {
	Job     uint64
	Attempt meta.Attempt
	End     AttemptEnd `json:",omitzero"`
}

func (c EndAttempt) apply(v *meta.View, now time.Time) meta.Result {
	i := slices.Index(v.Job(c.Job).Running, c.Attempt)
	if i < 0 {
		return meta.Result{} // duplicate command, or the job has ended
	}
	j := mutableJob(v, c.Job)
	j.Running = slices.Concat(j.Running[:i], j.Running[i+1:])
	if c.End == Returned {
		return meta.Result{}
	}
	j.Failures++
	var why string
	switch kind := v.StoredWork()[c.Job].Kind; {
	case c.End == Crashed && kind != meta.JobSchema:
		why = fmt.Sprintf("dnode %d crashed while it worked on it", c.Attempt.Dnode)
	case kind == meta.JobDelete && j.Failures >= maxDeleteFailures:
		why = fmt.Sprintf("a host died during %d of its attempts", j.Failures)
	default:
		return meta.Result{}
	}
	markParked(v, c.Job, why)
	return Kill{Number: c.Job}.cancel(v, now, why)
}

// Resume returns the command that starts the work of a parked job again, which removes that job.
func Resume(v *meta.View, job uint64) (Command, error) {
	switch w := v.Job(job).Work; w.Kind {
	case meta.JobDelete:
		return Define{Database: w.Database, Table: w.Table, Text: w.Text, Delete: w.Delete}, nil
	case meta.JobSplit:
		return SplitDatabase{Name: w.Database, Vgroups: w.Vgroups}, nil
	case meta.JobMove:
		return MoveGroup{Group: w.Group, Hosts: w.Hosts, Reason: "RESUME TRANSACTION"}, nil
	case meta.JobCompare:
		return BeginComparison{}, nil
	}
	return nil, meta.Errorf(meta.CodeNoTransaction, "Transaction not exist: %d is not parked; see SHOW TRANSACTIONS", job)
}

// markParked copies the work of a job into its record. The caller must then end that work.
func markParked(v *meta.View, job uint64, why string) {
	if parked := v.ParkedJobs(); len(parked) >= maxParkedJobs {
		removeJob(v, parked[0].ID)
	}
	j := mutableJob(v, job)
	j.Parked, j.Work = why, v.StoredWork()[job]
	j.Running = nil
}

// mutableJob returns the record of a job inside v. It adds one if there is none.
func mutableJob(v *meta.View, job uint64) *meta.Job {
	i := slices.IndexFunc(v.Jobs, func(j meta.Job) bool { return j.ID == job })
	if i < 0 {
		i = len(v.Jobs)
		v.Jobs = append(v.Jobs, meta.Job{ID: job})
	}
	return &v.Jobs[i]
}

func removeJob(v *meta.View, job uint64) {
	v.Jobs = slices.DeleteFunc(v.Jobs, func(j meta.Job) bool { return j.ID == job })
}

// pruneJobs runs after every command. It removes the records of work that has ended, and the parked
// jobs whose work has started again or whose database was dropped.
func pruneJobs(v *meta.View) {
	if len(v.Jobs) == 0 {
		return
	}
	stored := v.StoredWork()
	v.Jobs = slices.DeleteFunc(v.Jobs, func(j meta.Job) bool {
		if j.Parked == "" {
			_, continues := stored[j.ID]
			return !continues
		}
		for _, w := range stored {
			if w.Repeats(j.Work) {
				return true
			}
		}
		_, exists := v.Database(j.Work.Database)
		return j.Work.Database != "" && !exists
	})
}
