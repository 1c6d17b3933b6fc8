package command

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file counts the attempts of stored jobs, and decides when a job is parked. [meta.Job] shows
// the states.

const (
	// maxDeleteFailures parks a DELETE whose host has died this often without evidence of a crash. Its
	// attempts are too short for that to be chance. Other jobs take hours, and see many restarts.
	maxDeleteFailures = 3
	// maxParkedJobs bounds the jobs that wait for an operator, each of which may hold 1 MiB of text.
	maxParkedJobs = 8
)

// BeginAttempt counts an attempt. Its host starts to work only after this command has succeeded.
type BeginAttempt struct {
	Job     uint64
	Attempt meta.Attempt
}

func (c BeginAttempt) apply(v *meta.View, _ time.Time) meta.Result {
	if _, stored := v.StoredWork()[c.Job]; !stored {
		return Reject(errcode.NoTransaction, "transaction %d has ended", c.Job)
	}
	if v.Job(c.Job).Parked != "" {
		return Reject(errcode.Conflict, "transaction %d is parked", c.Job)
	}
	if v.Blocks(c.Job, c.Attempt) {
		return Reject(errcode.Conflict, "another host is working on transaction %d", c.Job)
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
	Lost                       // its process was killed or lost its power
	Crashed                    // its process panicked or ran out of memory
	Silent                     // its host is unreachable, and reports one of the other ends when it returns
)

// EndAttempt records the end of an attempt, and parks the job if it may have caused that end.
type EndAttempt struct {
	Job     uint64
	Attempt meta.Attempt
	End     AttemptEnd `json:",omitzero"`
}

func (c EndAttempt) apply(v *meta.View, now time.Time) meta.Result {
	if !slices.Contains(v.Job(c.Job).Unreported(), c.Attempt) {
		return meta.Result{} // duplicate command, or the job has ended
	}

	j := mutableJob(v, c.Job)
	if c.End != Returned && slices.Contains(j.Running, c.Attempt) {
		j.Failures++
	}
	j.Running = withoutAttempt(j.Running, c.Attempt)
	j.Expired = withoutAttempt(j.Expired, c.Attempt)
	if c.End == Silent {
		j.Expired = append(j.Expired, c.Attempt)
	}

	switch {
	case c.End == Crashed:
		return park(v, c.Job, now, fmt.Sprintf("dnode %d crashed while it worked on it", c.Attempt.Dnode))
	case j.Failures >= maxDeleteFailures && v.StoredWork()[c.Job].Kind == meta.JobDelete:
		return park(v, c.Job, now, fmt.Sprintf("a host died during %d of its attempts", j.Failures))
	}
	return meta.Result{}
}

// withoutAttempt returns a copy of list that lacks a.
func withoutAttempt(list []meta.Attempt, a meta.Attempt) (rest []meta.Attempt) {
	for _, o := range list {
		if o != a {
			rest = append(rest, o)
		}
	}
	return rest
}

// park stops the work of a job.
func park(v *meta.View, job uint64, now time.Time, why string) meta.Result {
	markParked(v, job, why)
	j := mutableJob(v, job)
	if !j.Work.Kind.Retries() {
		return Kill{Number: job}.cancel(v, now, why)
	}

	j.Crashes++
	j.Changed = now
	return meta.Result{}
}

// ResumeJob continues a parked job whose kind retries. It has no effect on any other job.
type ResumeJob struct{ Job uint64 }

func (c ResumeJob) apply(v *meta.View, now time.Time) meta.Result {
	if v.Job(c.Job).Work.Kind.Retries() {
		j := mutableJob(v, c.Job)
		j.Parked, j.Work = "", meta.Work{}
		j.Changed = now
	}
	return meta.Result{}
}

// ForgetCrashes resets the backoff of a job that is not parked.
type ForgetCrashes struct{ Job uint64 }

func (c ForgetCrashes) apply(v *meta.View, _ time.Time) meta.Result {
	if j := v.Job(c.Job); j.Crashes > 0 && j.Parked == "" {
		mutableJob(v, c.Job).Crashes = 0
	}
	return meta.Result{}
}

// NumberJob gives an ID to one definition or pipe that has none. Such work was stored by
// tnode recover, or has been in the trash.
type NumberJob struct{}

func (NumberJob) apply(v *meta.View, _ time.Time) meta.Result {
	if job := missingJobID(v); job != nil {
		*job = uint64(v.Index)
		mutableJob(v, *job).Attempts = 1 // hosts have worked on it without a record
	}
	return meta.Result{}
}

// LacksJobID reports whether NumberJob would have an effect.
func LacksJobID(v *meta.View) bool { return missingJobID(v) != nil }

// missingJobID returns the first job ID inside v that is zero, or nil.
func missingJobID(v *meta.View) *uint64 {
	for i := range v.Definitions {
		if d := &v.Definitions[i]; d.ID == 0 {
			return &d.ID
		}
	}
	for i := range v.Pipes {
		if p := &v.Pipes[i]; p.Job == 0 {
			return &p.Job
		}
	}
	return nil
}

// Resume returns the command that starts the work of a parked job again.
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
	case meta.JobSchema, meta.JobPipe, meta.JobRollup:
		return ResumeJob{Job: job}, nil
	}
	return nil, meta.Errorf(errcode.NoTransaction, "Transaction not exist: %d is not parked; see SHOW TRANSACTIONS", job)
}

// markParked copies the work of a job into its record. The caller must then end that work,
// unless its kind retries.
func markParked(v *meta.View, job uint64, why string) {
	parked := slices.DeleteFunc(v.ParkedJobs(), func(j meta.Job) bool { return !awaitsOperator(j) })
	work := v.StoredWork()[job]
	if len(parked) >= maxParkedJobs && !work.Kind.Retries() {
		i := evictionIndex(parked, work.Account, func(j meta.Job) string { return j.Work.Account })
		removeJob(v, parked[i].ID)
	}

	j := mutableJob(v, job)
	j.Parked, j.Work = why, work
	j.Running, j.Expired = nil, nil
}

// awaitsOperator reports whether j is parked, and its work is cancelled.
func awaitsOperator(j meta.Job) bool { return j.Parked != "" && !j.Work.Kind.Retries() }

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
		if !awaitsOperator(j) {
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
