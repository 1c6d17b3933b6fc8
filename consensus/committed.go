package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file has two subjects. The first is reading committed entries back from the WAL (Committed),
// and pinning the log so that they stay readable (Retainer). Committed runs on the caller's
// goroutine, and the group's worker reports changes of the pin.
//
// The second is the History of recent leader changes. The goroutine of Run updates it under
// Host.shared, and replaces its slices instead of modifying them.

// ErrLogCompacted means that the requested entries precede the start of this replica's log.
var ErrLogCompacted = errors.New("the entries were removed from the WAL")

// A Retainer is a StateMachine that pins the log beyond its checkpoint, so that the entries can be
// read with Committed.
type Retainer interface {
	// Retained returns the index after which entries must be kept; held is false if there is no
	// pin. Only Apply and Install change the result. Apply must not pin entries before the one
	// that it applies, unless they were already pinned. Retained must not block.
	Retained() (after id.Index, held bool)
}

// retainedBy returns the value of core.Retain.After for sm, which is zero if it has no pin.
func retainedBy(sm StateMachine) id.Index {
	if r, ok := sm.(Retainer); ok {
		if after, held := r.Retained(); held {
			return max(after, 1) // entry 1 is the initial record
		}
	}
	return 0
}

// applied reports the applied index to the machine, preceded by any change of the retention pin.
func (w *worker) applied(r *replica, index id.Index) {
	if after := retainedBy(r.sm); after != r.retained {
		r.retained = after
		w.host.inbox.put(core.Retain{Group: r.group, After: after})
	}
	w.host.inbox.put(core.Applied{Group: r.group, Index: index})
}

// RetainAtMost limits the bytes that a group's Retainer may pin on this disk. It does not block.
func (h *Host) RetainAtMost(g id.Group, bytes uint64) {
	h.inbox.put(core.RetainAtMost{Group: g, Bytes: bytes})
}

// Committed returns the group's entries that follow after. It waits for the first entry, and adds
// more up to a total of bytes of data. Entries for elections and membership changes have no Data.
// It works on any replica. The caller must not modify Data.
//
// Invariant: only locally applied entries are read. They are committed, and the Raft library
// releases no entry before it is durable here, so the WAL cannot hold an older one at that index.
func (h *Host) Committed(ctx context.Context, g id.Group, after id.Index, bytes int) ([]Entry, error) {
	r := h.replica(g)
	if r == nil {
		return nil, ErrNoGroup
	}
	last, err := r.appliedBeyond(ctx, after)
	if err != nil {
		return nil, err
	}
	entries, err := core.ReadEntries(h.wal, g, after, last, uint64(bytes))
	switch {
	case errors.Is(err, wal.ErrCompacted):
		return nil, ErrLogCompacted
	case errors.Is(err, wal.ErrNoGroup), h.replica(g) != r: // the log may belong to a later replica
		return nil, ErrNoGroup
	case err != nil:
		return nil, fmt.Errorf("read the WAL of group %d after entry %d: %w", g, after, err)
	}
	return entries, nil
}

// appliedBeyond waits until the applied index exceeds index, and returns the applied index.
func (r *replica) appliedBeyond(ctx context.Context, index id.Index) (id.Index, error) {
	if index >= r.attached {
		out := make(chan outcome, 1)
		r.expectApplied(index+1, out)
		select {
		case o := <-out:
			if o.err != nil {
				return 0, o.err
			}
		case <-ctx.Done():
			r.mu.Lock()
			defer r.mu.Unlock()
			r.mu.readers = slices.DeleteFunc(r.mu.readers, func(x reader) bool { return x.out == out }) // an idle group applies nothing
			return 0, context.Cause(ctx)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(r.attached, r.mu.applied), nil
}

// maxHistory limits the leader changes that a host keeps. They are reported to the mnode, which
// keeps more of them and for longer.
const maxHistory = 16

// History lists the leader changes that a host has seen, oldest first.
type History struct {
	Failovers   []Failover   // this host became leader
	Depositions []Deposition // this host lost leadership
}

// Empty reports whether h contains no changes.
func (h History) Empty() bool { return len(h.Failovers) == 0 && len(h.Depositions) == 0 }

// History returns the most recent leader changes that this host has seen. The caller must not
// modify the slices.
func (h *Host) History() History {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.history
}

// failedOver adds a failover to the history, or updates the existing record of it.
func (h *Host) failedOver(now time.Duration, e core.FailedOver) {
	clock := time.Now().Add(-now).UTC().Round(0)
	e.At, e.Heard = clock.Add(e.ElectedAt), clock.Add(e.HeardAt)
	h.shared.Lock()
	defer h.shared.Unlock()
	list := &h.shared.history.Failovers
	if i := slices.IndexFunc(*list, func(f Failover) bool { return f.Leadership == e.Leadership }); i >= 0 {
		e.At, e.Heard = (*list)[i].At, (*list)[i].Heard
		*list = slices.Clone(*list)
		(*list)[i] = e.Failover
		return
	}
	*list = keepNewest(*list, e.Failover)
}

func (h *Host) deposed(e core.Deposed) {
	h.shared.Lock()
	defer h.shared.Unlock()
	list := &h.shared.history.Depositions
	*list = keepNewest(*list, e.Deposition)
}

// keepNewest returns a copy of list with x appended, limited to the last maxHistory elements.
func keepNewest[T any](list []T, x T) []T {
	return append(slices.Clone(list[max(0, len(list)+1-maxHistory):]), x)
}
