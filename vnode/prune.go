package vnode

import (
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file frees disk space on a replica that is too full to catch up. The entries that delete its
// rows come after newer rows in the log, so it would never reach them. It therefore asks the leader
// which of its blocks are permanently deleted, and removes those ahead of the log.
//
// No reader misses these rows. The deletions are committed, and a replica serves only after it has
// applied every committed entry. The replica keeps its copy of all other rows.

// Prune removes the blocks that the leader has deleted. leader must call DeletedRanges on a replica
// whose log has not diverged from this one's.
func (v *Vnode) Prune(ctx context.Context, leader Peer) error {
	return v.withState(ctx, func(ctx context.Context, s *state) error {
		return s.store.Prune(ctx, func(ranges []store.DamagedRange) ([]bool, error) {
			ctx, cancel := context.WithTimeout(ctx, repairRequestTimeout)
			defer cancel()
			response, err := leader(ctx, store.RepairRequest{Applied: s.LastEntry(), Ranges: ranges}.Encode())
			if err != nil {
				return nil, err
			}
			if len(response) != len(ranges) {
				return nil, fmt.Errorf("the leader has answered for %d of %d blocks", len(response), len(ranges))
			}
			deleted := make([]bool, len(ranges))
			for i, answer := range response {
				deleted[i] = answer == 1
			}
			return deleted, nil
		})
	})
}

// DeletedRanges answers a request of Prune on another replica. See docs/internals/format/store.md.
func (v *Vnode) DeletedRanges(request []byte) (response []byte, err error) {
	q, err := store.ParseRepairRequest(request)
	if err != nil {
		return nil, err
	}
	s, err := v.acquireState()
	if err != nil {
		return nil, err
	}
	defer s.release()
	records := s.Records()
	at, err := catalog.ReadApplied(records)
	if err != nil {
		return nil, err
	}
	if at.Index < q.Applied {
		return nil, fmt.Errorf("the leader has applied entry %d, but entry %d is required", at.Index, q.Applied)
	}
	deleted, err := scan.Deleted(v.cfg.retention(), records, q.Ranges)
	for _, answer := range deleted {
		response = unpack.AppendBool(response, answer)
	}
	return response, err
}
