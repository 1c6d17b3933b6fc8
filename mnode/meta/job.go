package meta

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A Job is the history of stored work that hosts resume by themselves. It keeps work that crashes
// its host from doing so again (docs/internals/decisions/0051-stored-jobs.md).
//
//	           BeginAttempt               its host crashes
//	stored ───────────────▶ running ───────────────────────▶ parked
//	 │ ▲ ▲                     │                              │  │
//	 │ │ └──── EndAttempt ─────┘                              │  │ KILL TRANSACTION
//	 │ └────────── RESUME TRANSACTION, with a new ID ─────────┘  ▼
//	 └──────────── finished, or KILL TRANSACTION ──────────▶ removed
//
// The record exists from the first attempt on. To park a job is to cancel its work and to keep the
// record, so a parked job blocks nothing. The exception is work that must not wait for an operator
// (JobKind.Retries): it stays stored, and ResumeJob continues it under the same ID.
// The slices of a Job are shared between Views.
type Job struct {
	ID       uint64    // the log index of the command that stored the work
	Attempts int       // how many have begun
	Failures int       `json:",omitzero"` // how many ended with the death of their host
	Running  []Attempt `json:",omitempty"`
	Expired  []Attempt `json:",omitempty"` // their hosts went silent, and may still report a crash

	// These fields are set only if the job's kind retries.
	Crashes int       `json:",omitzero"` // how often it was parked since it last ran without a crash for long
	Changed time.Time `json:",omitzero"` // when it was last parked or resumed

	Parked string `json:",omitempty"` // the reason; empty unless the job is parked
	Work   Work   `json:",omitzero"`  // set if the job is parked
}

// An Attempt is one period in which a process works on a job.
type Attempt struct {
	Dnode id.Host
	Boot  uint64   // identifies the process
	Seq   uint64   // counts its attempts
	Part  id.Group `json:",omitzero"` // the vgroup that a split or a pipe copies, or a rollup reads; otherwise zero
}

// Exclusive reports whether other processes must wait for the end of a before they work on the same
// part of a job of kind k. Any other attempt lasts as long as its job and its process.
func (a Attempt) Exclusive(k JobKind) bool { return k == JobDelete || a.Part != 0 }

// Work describes what a job does, in enough detail to start it again.
type Work struct {
	Kind     JobKind
	Database string    `json:",omitempty"`
	Table    string    `json:",omitempty"`
	Text     SQL       `json:",omitempty"` // of a DELETE
	Account  string    `json:",omitempty"` // that sent it
	Delete   EvalTime  `json:",omitzero"`
	Vgroups  int       `json:",omitzero"`  // after a split
	Group    id.Group  `json:",omitzero"`  // that is moved
	Hosts    []id.Host `json:",omitempty"` // after the move
	Pipe     string    `json:",omitempty"`
}

// Repeats reports whether w does the work of o again.
func (w Work) Repeats(o Work) bool {
	sameObject := w.Database == o.Database && w.Table == o.Table && w.Group == o.Group
	return sameObject && w.Kind == o.Kind && w.Delete == o.Delete
}

// JobKind is the name of a kind of job. It is stored, and SHOW TRANSACTIONS displays it.
type JobKind string

// The kinds of jobs.
const (
	JobDelete  JobKind = "delete rows"
	JobSplit   JobKind = "split vgroups"
	JobMove    JobKind = "move vgroup"
	JobCompare JobKind = "compare replicas"
	JobSchema  JobKind = "change schema" // any Definition other than a DELETE
	JobPipe    JobKind = "run pipe"
	JobRollup  JobKind = "run stream"
)

// Retries reports whether such a job keeps its work while it is parked, and resumes after a backoff.
// Collectors, sinks and summaries depend on these jobs, and the crash may have had another cause.
func (k JobKind) Retries() bool { return k == JobSchema || k == JobPipe || k == JobRollup }

// StoredWork returns the work of all jobs by ID, except the work that parking has cancelled.
func (v *View) StoredWork() map[uint64]Work {
	all := map[uint64]Work{}
	for _, d := range v.Definitions {
		all[d.ID] = Work{Kind: JobSchema, Database: d.Database, Table: d.Table}
		if d.IsDelete() {
			all[d.ID] = Work{Kind: JobDelete, Database: d.Database, Table: d.Table, Text: d.Text, Account: d.Account, Delete: d.Delete}
		}
	}

	for _, db := range v.Databases {
		if db.Split.BeforeSwitch() {
			all[db.Split.Epoch] = Work{Kind: JobSplit, Database: db.Name, Vgroups: len(db.Split.Groups)}
		}
		for _, r := range db.Rollups {
			all[r.ID] = Work{Kind: JobRollup, Database: db.Name, Table: r.Source.Name}
		}
	}

	for _, g := range v.Groups {
		if g.IsMoving() {
			all[g.Move.Number] = Work{Kind: JobMove, Database: g.Database, Group: g.ID, Hosts: g.Move.Hosts}
		}
	}

	if v.Comparison.Running {
		all[v.Comparison.ID] = Work{Kind: JobCompare}
	}
	for _, p := range v.Pipes {
		if p.RunsAny() {
			all[p.Job] = Work{Kind: JobPipe, Pipe: p.Name}
		}
	}

	delete(all, 0) // see command.NumberJob
	return all
}

// Job returns the record of a job, or the zero Job if it has none.
func (v *View) Job(n uint64) Job {
	j, _ := find(v.Jobs, func(j Job) bool { return j.ID == n })
	return j
}

// ParkedJobs returns the jobs that wait for an operator or for a retry.
func (v *View) ParkedJobs() []Job {
	return slices.DeleteFunc(slices.Clone(v.Jobs), func(j Job) bool { return j.Parked == "" })
}

// Blocks reports whether attempt a of a job must wait for the outcome of another process's attempt.
func (v *View) Blocks(job uint64, a Attempt) bool {
	exclusive := a.Exclusive(v.StoredWork()[job].Kind)
	j := v.Job(job)
	predecessor := func(o Attempt) bool { return o.Dnode == a.Dnode && o.Boot != a.Boot }
	conflicts := func(o Attempt) bool { return exclusive && o.Part == a.Part && o.Boot != a.Boot }
	return slices.ContainsFunc(j.Unreported(), predecessor) || slices.ContainsFunc(j.Running, conflicts)
}

// Unreported returns the attempts whose hosts have not reported their end.
func (j Job) Unreported() []Attempt { return slices.Concat(j.Running, j.Expired) }
