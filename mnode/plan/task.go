package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file defines the tasks that SHOW TRANSACTIONS displays. Tasks only describe work. They are
// not replicated, and every call of Next computes them again.

// A Task describes an unfinished cluster change and the reason it is waiting.
type Task struct {
	ID      uint64   `json:",omitzero"` // for KILL TRANSACTION; zero if it cannot be cancelled
	Group   id.Group // zero: not about a group
	Dnode   id.Host  // zero: not about a dnode
	What    string   // "create vgroup", "drop vgroup", "add replica", ...
	Waiting string   // why the task is blocked; empty if it is not
	// Database and Table are set for a super table statement.
	Database, Table string `json:",omitempty"`
	ArbitratorFull  bool   `json:"NoRoom,omitempty"` // blocked because the arbitrator is full
	// Since is the start time by this host's clock. The master sends the task's age instead,
	// because the clocks of hosts may differ.
	Since time.Time     `json:"-"`
	Age   time.Duration `json:"For"`
}

// Key returns an identifier that is stable for the lifetime of the task.
func (t Task) Key() string { return fmt.Sprintf("%s %d %d", t.What, t.Group, t.Dnode) }

// WithRecordedTasks returns the tasks reported by the master, plus the moves, splits, switchover and
// balancing round recorded in v. The reported list lags by one report, so without them an operation
// that has just started would appear to be finished.
func WithRecordedTasks(v *meta.View, now time.Time, reported []Task) []Task {
	tasks := slices.Clip(reported)
	add := func(t Task) {
		if t.ID != 0 && !slices.ContainsFunc(reported, func(x Task) bool { return x.ID == t.ID }) {
			tasks = append(tasks, t)
		}
	}

	for _, g := range v.Groups {
		if g.State == meta.Formed {
			add(Task{ID: g.Move.Number, Group: g.ID, What: taskMove, Since: now})
		}
	}
	for _, db := range v.Databases {
		if db.Split.BeforeSwitch() {
			add(splitTask(db, now))
		}
	}
	if v.Switchover.Moving {
		add(Task{ID: v.Switchover.Number, What: TaskSwitchover, Since: now})
	}
	add(Task{ID: v.Balance.Round.Number, What: taskBalance, Since: now})
	return tasks
}

// noLeaderMessage returns the message for a group without a leader. Users do not see groups in the
// trash, so for those it also explains how to end the wait.
func noLeaderMessage(v *meta.View, g id.Group) string {
	if t := v.TrashedWith(g); t != nil {
		return fmt.Sprintf(
			"group %d of the dropped database %s (if it is no longer needed, run PURGE DATABASE %[2]s ID %d) has no master",
			g, t.Name, t.Dropped)
	}
	return fmt.Sprintf("group %d has no master", g)
}
