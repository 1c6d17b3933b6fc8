package mnode

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file publishes and logs the tasks of the last plan, which SHOW TRANSACTIONS displays. Tasks
// only describe work, and every plan computes them again. Master.mu guards the published list. The
// goroutine of Master.Run replaces it, and owns Master.taskLogs.
//
// A task is an unfinished cluster change, such as "add replica", with the reason it is waiting.
// DnodeProblems uses the tasks and the rejected joins to explain why a dnode is not ready.

// Tasks returns the unfinished tasks of the last plan. The caller must not modify the slice.
func (m *Master) Tasks() []plan.Task {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.tasks
}

// taskLogInterval is how often a task that makes progress is logged.
const taskLogInterval = 10 * time.Second

// taskLogState is the last logged state of a task.
type taskLogState struct {
	waiting string    // wait reason that was last logged
	at      time.Time // when it was logged
	since   time.Time // when the task started
}

// storeTasks stores the tasks for Tasks. It logs changes in their wait reason, at most once per
// taskLogInterval, and the completion of tasks that were logged as waiting.
//
// plan.TaskRemove is logged as an error: it means that an offline dnode cannot be removed.
func (m *Master) storeTasks(now time.Time, tasks []plan.Task) {
	m.mu.Lock()
	began := m.mu.taskStarts
	m.mu.Unlock()

	open := map[string]bool{}
	for i, t := range tasks {
		key := t.Key()
		open[key] = true
		was, known := m.taskLogs[key]
		if !known {
			// Backdate the last log time, so that the task can first be logged one second from now.
			// Most tasks finish before that.
			// A task that began under the previous master keeps its start time.
			was = taskLogState{at: now.Add(-taskLogInterval + time.Second), since: now}
			if earlier, ok := began[key]; ok {
				was.since = earlier
			}
		}
		tasks[i].Since = was.since

		if t.Waiting != was.waiting && now.Sub(was.at) >= taskLogInterval {
			was.waiting, was.at = t.Waiting, now
			logf := m.log.Info
			if t.What == plan.TaskRemove {
				logf = m.log.Error
			}
			logf("cluster change in progress", "task", t.What, "group", t.Group, "host", t.Dnode, "reason", t.Waiting)
		}
		m.taskLogs[key] = was
	}

	for key, was := range m.taskLogs {
		if !open[key] {
			delete(m.taskLogs, key)
			if was.waiting != "" {
				m.log.Info("cluster change done", "task", key)
			}
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.tasks = tasks
}

// A DnodeProblem is a problem with a dnode that the master detects and the dnode cannot report itself.
type DnodeProblem struct {
	Dnode id.Host
	plan.Unready
}

// refusedJoinTTL is how long a rejected join is reported. Such a host retries several times a
// second.
const refusedJoinTTL = 5 * time.Second

// DnodeProblems returns the problems that the master has detected, ordered by dnode.
// Each dnode gets one reason. An outdated binary takes precedence over a join by a dropped
// directory, and that over a pending removal or restore.
func (m *Master) DnodeProblems() []DnodeProblem {
	now, v := time.Now(), m.mnode.View()
	m.mu.Lock()
	defer m.mu.Unlock()

	var list []DnodeProblem
	for _, d := range v.CurrentDnodes() {
		r := DnodeProblem{Dnode: d.ID}
		for _, t := range m.mu.tasks {
			switch {
			case t.Dnode != d.ID:
			case t.What == plan.TaskRemove:
				r.Unready = plan.NewUnready(plan.RemovalBlocked, t.Waiting)
			case t.What == plan.TaskRestore:
				r.Unready = plan.NewUnready(plan.OtherCause, t.Waiting)
			}
		}

		if at, ok := m.mu.facts.RefusedJoins[d.ID]; ok && now.Sub(at) < refusedJoinTTL && d.UUID.IsZero() && !d.Restoring {
			r.Unready = plan.NewUnready(plan.DroppedDirectory, "")
		}
		if m.mu.outdated[d.EndPoint] {
			r.Unready = plan.NewUnready(plan.OutdatedBinary, "")
		}

		if r.Reason != "" {
			list = append(list, r)
		}
	}
	return list
}
