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

// ErrCut means that the log of this replica begins later than what was asked for.
var ErrCut = errors.New("the log was cut")

// Retainer is a StateMachine for which the log is kept beyond its checkpoint, to be read by Committed.
type Retainer interface {
	// Retained is behind which entry the log is needed. Only Apply and Install change that, and Apply
	// asks for no entry before its own that was not held. It must not wait.
	Retained() (after id.Index, held bool)
}

// retainedBy is the After of core.Retain.
func retainedBy(sm StateMachine) id.Index {
	if r, ok := sm.(Retainer); ok {
		if after, held := r.Retained(); held {
			return max(after, 1) // entry 1 is the initial record
		}
	}
	return 0
}

// applied tells the machine how far a state machine is, and first what that holds by now.
func (w *worker) applied(r *replica, index id.Index) {
	if after := retainedBy(r.sm); after != r.retained {
		r.retained = after
		w.host.inbox.put(core.Retain{Group: r.group, After: after})
	}
	w.host.inbox.put(core.Applied{Group: r.group, Index: index})
}

// RetainAtMost bounds the bytes that the Retainer of a group pins on this disk. It never waits.
func (h *Host) RetainAtMost(g id.Group, bytes uint64) {
	h.inbox.put(core.RetainAtMost{Group: g, Bytes: bytes})
}

// Committed returns the entries of a group that follow after: one, for which it waits, and then as many
// as have so many bytes of data together. Those of elections and of changes of members have no Data.
// Any replica answers. Data must not be changed.
//
// Invariant: only what was applied here is read. That is committed, and the Raft library hands out
// nothing before it is durable here, so the log holds no older entry in its place.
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
		return nil, ErrCut
	case errors.Is(err, wal.ErrNoGroup), h.replica(g) != r: // the log may be that of a later replica
		return nil, ErrNoGroup
	case err != nil:
		return nil, fmt.Errorf("read the log of group %d after entry %d: %w", g, after, err)
	}
	return entries, nil
}

// appliedBeyond waits until more than an index is applied, and says how much.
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
			return 0, context.Cause(ctx)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(r.attached, r.mu.applied), nil
}

// maxHistory bounds what a host keeps of the changes of leader that it saw. The
// mnode, which is told, keeps more and for longer.
const maxHistory = 16

// History is what a host has seen of changes of leader, oldest first.
type History struct {
	Failovers   []Failover   // it leads since
	Depositions []Deposition // it led before
}

// Empty reports whether there is nothing to tell.
func (h History) Empty() bool { return len(h.Failovers) == 0 && len(h.Depositions) == 0 }

// History returns the newest changes of leader that this host has seen. The
// slices must not be changed.
func (h *Host) History() History {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.history
}

// failedOver keeps what the machine knows of a change, instead of what it knew
// of it before.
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

// keepNewest returns list with x, in a new array.
func keepNewest[T any](list []T, x T) []T {
	return append(slices.Clone(list[max(0, len(list)+1-maxHistory):]), x)
}
