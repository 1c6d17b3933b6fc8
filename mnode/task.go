package mnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A Task describes an unfinished cluster change and the reason it is waiting.
type Task struct {
	ID      uint64   `json:",omitzero"` // for KILL TRANSACTION; zero if it cannot be cancelled
	Group   id.Group // zero: not about a group
	Dnode   id.Host  // zero: not about a dnode
	What    string   // "create vgroup", "drop vgroup", "add replica", ...
	Waiting string   // why the task is blocked; empty if it is not
	// Database and Table are set for a super table statement.
	Database, Table string `json:",omitempty"`
	NoRoom          bool   `json:",omitempty"` // blocked because the arbitrator is full
	// Since is the start time by this host's clock. The master sends the task's age instead,
	// because the clocks of hosts may differ.
	Since time.Time `json:"-"`
	For   time.Duration
}

// key returns an identifier that is stable for the lifetime of the task.
func (t Task) key() string { return fmt.Sprintf("%s %d %d", t.What, t.Group, t.Dnode) }

// Tasks returns the unfinished tasks of the last plan. The caller must not modify the slice.
func (s *Master) Tasks() []Task {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.tasks
}

// WithRecorded returns the tasks reported by the master, plus the moves, splits and balancing
// round recorded in v. The reported list lags by one report, so without them an operation that has
// just started would appear to be finished.
func (v *View) WithRecorded(now time.Time, told []Task) []Task {
	tasks := slices.Clip(told)
	add := func(t Task) {
		if t.ID != 0 && !slices.ContainsFunc(told, func(x Task) bool { return x.ID == t.ID }) {
			tasks = append(tasks, t)
		}
	}
	for _, g := range v.Groups {
		if g.State == Formed {
			add(Task{ID: g.Move.Number, Group: g.ID, What: taskMove, Since: now})
		}
	}
	for _, db := range v.Databases {
		if db.Split.Filling() {
			add(db.splitTask(now))
		}
	}
	add(Task{ID: v.Balance.Round.Number, What: taskBalance, Since: now})
	return tasks
}

// logEvery is how often a task that makes progress is logged.
const logEvery = 10 * time.Second

// logged is the last logged state of a task.
type logged struct {
	waiting string
	at      time.Time
	since   time.Time // when the task started
}

// keepTasks stores the tasks for Tasks. It logs changes in their wait reason, at most once per
// logEvery, and the completion of tasks that were logged as waiting.
func (s *Master) keepTasks(now time.Time, tasks []Task) {
	s.mu.Lock()
	began := s.mu.began
	s.mu.Unlock()
	open := map[string]bool{}
	for i, t := range tasks {
		key := t.key()
		open[key] = true
		was, known := s.logged[key]
		if !known {
			was = logged{at: now.Add(-logEvery + time.Second), since: now} // most are over within a second
			if earlier, ok := began[key]; ok {
				was.since = earlier
			}
		}
		tasks[i].Since = was.since
		if t.Waiting != was.waiting && now.Sub(was.at) >= logEvery {
			was.waiting, was.at = t.Waiting, now
			say := s.log.Info
			if t.What == taskRemove {
				say = s.log.Error
			}
			say("cluster change in progress", "task", t.What, "group", t.Group, "host", t.Dnode, "reason", t.Waiting)
		}
		s.logged[key] = was
	}
	for key, was := range s.logged {
		if !open[key] {
			delete(s.logged, key)
			if was.waiting != "" {
				s.log.Info("cluster change done", "task", key)
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.tasks = tasks
}

// A Remark is a problem with a dnode that the master detects and the dnode cannot report itself.
type Remark struct {
	Dnode id.Host
	Unready
	// RemovalBlocked is the reason a dnode is still a member although it has been offline for
	// longer than offlineThreshold. It is empty otherwise.
	RemovalBlocked string
}

// refusedJoinAge is how long a rejected join is reported. Such a host retries several times a
// second.
const refusedJoinAge = 5 * time.Second

// DnodeProblems returns the problems that the master has detected, ordered by dnode.
func (s *Master) Remarks() []Remark {
	now, v := time.Now(), s.mnode.View()
	s.mu.Lock()
	defer s.mu.Unlock()
	var list []Remark
	for _, d := range v.Live() {
		r := Remark{Dnode: d.ID}
		for _, t := range s.mu.tasks {
			switch {
			case t.Dnode != d.ID:
			case t.What == taskRemove:
				r.RemovalBlocked = t.Waiting
				r.Unready = because(RemovalBlocked, t.Waiting)
			case t.What == taskRestore:
				r.Unready = because(OtherCause, t.Waiting)
			}
		}
		if at, ok := s.mu.facts.RefusedJoins[d.ID]; ok && now.Sub(at) < refusedJoinAge && d.UUID.IsZero() && !d.Restoring {
			r.Unready = because(DroppedDirectory, "")
		}
		if s.mu.older[d.EndPoint] {
			r.Unready = because(OlderProgram, "")
		}
		if r.Reason != "" {
			list = append(list, r)
		}
	}
	return list
}
