package consensus

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file counts the bytes of running snapshot transfers, for status output only. The tracker's
// mutex guards the list of transfers, and each transfer updates its own counter atomically.

// progressTracker tracks the snapshot transfers that this host receives or serves.
type progressTracker struct {
	mu struct {
		sync.Mutex
		list []*progress
	}
}

// progress tracks the transfer of a group's snapshot to one host.
type progress struct {
	tracker *progressTracker
	group   id.Group
	to      id.UUID // the receiver's data directory
	total   uint64  // bytes, approximate
	done    atomic.Uint64
}

// begin registers a transfer. The caller must call end on the result.
func (t *progressTracker) begin(g id.Group, to id.UUID, total uint64) *progress {
	p := &progress{tracker: t, group: g, to: to, total: total}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.list = append(t.mu.list, p)
	return p
}

func (p *progress) add(n int) { p.done.Add(uint64(n)) }

func (p *progress) end() {
	p.tracker.mu.Lock()
	defer p.tracker.mu.Unlock()
	p.tracker.mu.list = slices.DeleteFunc(p.tracker.mu.list, func(q *progress) bool { return q == p })
}

// addTo adds the progress of each transfer to the receiving member in statuses.
func (t *progressTracker) addTo(statuses []Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.mu.list {
		for i := range statuses {
			if statuses[i].Group != p.group {
				continue
			}
			statuses[i].Members = slices.Clone(statuses[i].Members) // shared with earlier statuses
			for j := range statuses[i].Members {
				if m := &statuses[i].Members[j]; m.UUID == p.to && !m.Witness {
					m.CopyDone, m.CopyBytes = min(p.done.Load(), p.total), p.total
				}
			}
		}
	}
}
