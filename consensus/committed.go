package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// ErrCut means that the log of this replica begins later than what was asked for.
var ErrCut = errors.New("the log was cut")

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
