package mnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Task is something unfinished, with what it waits for.
type Task struct {
	ID      uint64   `json:",omitzero"` // for KILL TRANSACTION; zero: it can't be called off
	Group   id.Group // zero: not about a group
	Dnode   id.Host  // zero: not about a dnode
	What    string   // "create vgroup", "drop vgroup", "add replica", ...
	Waiting string   // empty: nothing, it is being done
	// Database and Table are set of what is done to a super table.
	Database, Table string `json:",omitempty"`
	NoRoom          bool   `json:",omitempty"` // it waits for room at the arbitrator
	// Since is by the clock of this host, and For how long that was ago when the master
	// told it: the clocks of hosts may differ.
	Since time.Time `json:"-"`
	For   time.Duration
}

// key names a task for as long as it lasts.
func (t Task) key() string { return fmt.Sprintf("%s %d %d", t.What, t.Group, t.Dnode) }

// Tasks returns what is unfinished and what it waits for.
func (s *Master) Tasks() []Task {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.tasks
}

// WithRecorded adds the moves, splits and the round that v holds to the tasks that the master has told
// of, which lag by a report: whoever has just begun one must not take it for done.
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

// logged is what was last logged of a task, and when.
type logged struct {
	waiting string
	at      time.Time
	since   time.Time // it has been under way
}

// keepTasks keeps the tasks for those who ask, and logs what has become of them: what
// each waits for, at most every logEvery, and its end.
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
			say("cluster change under way", "what", t.What, "group", t.Group, "host", t.Dnode, "waits", t.Waiting)
		}
		s.logged[key] = was
	}
	for key, was := range s.logged {
		if !open[key] {
			delete(s.logged, key)
			if was.waiting != "" {
				s.log.Info("cluster change done", "what", key)
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.tasks = tasks
}

// Remark is what the master knows of a dnode that the dnode can't say itself.
type Remark struct {
	Dnode id.Host
	Unready
	// RemovalBlocked says why a dnode that has been away for longer than
	// offlineThreshold is still a member; empty: it is not that long.
	RemovalBlocked string
}

// refusedJoinAge is how long a refused join counts: such a host asks several times a
// second.
const refusedJoinAge = 5 * time.Second

// Remarks returns what this master has to say of dnodes, by dnode.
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
