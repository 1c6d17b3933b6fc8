package meta

import (
	"slices"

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
// record, so a parked job blocks nothing. Its slices are shared between Views.
type Job struct {
	ID       uint64    // the log index of the command that stored the work
	Attempts int       // how many have begun
	Failures int       `json:",omitzero"` // how many ended with the death of their host
	Running  []Attempt `json:",omitempty"`

	Parked string `json:",omitempty"` // the reason; empty unless the job is parked
	Work   Work   `json:",omitzero"`  // set if the job is parked
}

// An Attempt is one period in which a process works on a job.
type Attempt struct {
	Dnode id.Host
	Boot  uint64   // identifies the process
	Seq   uint64   // counts its attempts
	Part  id.Group `json:",omitzero"` // the vgroup that a split copies; otherwise zero
}

// Work describes what a job does, in enough detail to start it again.
type Work struct {
	Kind     JobKind
	Database string    `json:",omitempty"`
	Table    string    `json:",omitempty"`
	Text     SQL       `json:",omitempty"` // of a DELETE
	Delete   EvalTime  `json:",omitzero"`
	Vgroups  int       `json:",omitzero"`  // after a split
	Group    id.Group  `json:",omitzero"`  // that is moved
	Hosts    []id.Host `json:",omitempty"` // after the move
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
	// JobSchema is any Definition other than a DELETE. After its first attempt it is neither parked
	// nor cancelled, because the vgroups would be left with different schemas.
	JobSchema JobKind = "change schema"
)

// FailsOver reports whether another host continues such a job at once if its host dies. Only one
// process at a time may work on each of its parts. The other kinds need several hosts together.
func (k JobKind) FailsOver() bool { return k == JobDelete || k == JobSplit }

// StoredWork returns the work of all jobs that are not parked, by ID.
func (v *View) StoredWork() map[uint64]Work {
	all := map[uint64]Work{}
	for _, d := range v.Definitions {
		all[d.ID] = Work{Kind: JobSchema}
		if d.IsDelete() {
			all[d.ID] = Work{Kind: JobDelete, Database: d.Database, Table: d.Table, Text: d.Text, Delete: d.Delete}
		}
	}
	for _, db := range v.Databases {
		if db.Split.BeforeSwitch() {
			all[db.Split.Epoch] = Work{Kind: JobSplit, Database: db.Name, Vgroups: len(db.Split.Groups)}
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
	delete(all, 0) // see Definition.ID
	return all
}

// Job returns the record of a job, or the zero Job if it has none.
func (v *View) Job(n uint64) Job {
	j, _ := find(v.Jobs, func(j Job) bool { return j.ID == n })
	return j
}

// ParkedJobs returns the jobs that wait for an operator.
func (v *View) ParkedJobs() []Job {
	return slices.DeleteFunc(slices.Clone(v.Jobs), func(j Job) bool { return j.Parked == "" })
}

// Blocks reports whether attempt a of a job must wait for the outcome of another process's attempt.
func (v *View) Blocks(job uint64, a Attempt) bool {
	conflicts := func(o Attempt) bool { return o.Part == a.Part && o.Boot != a.Boot }
	return slices.ContainsFunc(v.Job(job).Running, conflicts) && v.StoredWork()[job].Kind.FailsOver()
}
