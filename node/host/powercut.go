package host

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// peerWaitCheckInterval is the period of endNeedlessWaits.
const peerWaitCheckInterval = 250 * time.Millisecond

// endNeedlessWaits ends the wait after a boot (R58 in docs/internals/quorum.md) for each group whose
// other hosts are back but cannot vote, as after damage to their WAL. It returns when no group waits.
func (h *Host) endNeedlessWaits(ctx context.Context) error {
	for loop.Tick(ctx, peerWaitCheckInterval) == nil && h.groups.AwaitsPeers() {
		if !h.defersToPeers() {
			continue
		}

		for _, g := range h.Overview().NeedlessWaits() {
			h.groups.EndPeerWait(g)
		}
	}
	return nil
}

// RestartEndsPeerWait reports whether an orderly stop now ends the wait, as the status advises. It does not if a
// replica has yet to start, because the restart may then be meant to repair that.
func (h *Host) RestartEndsPeerWait() bool {
	select {
	case <-h.started:
	default:
		return false
	}
	hasStopped := func(r *replica) bool { return h.stopCause(r) != nil }
	return h.defersToPeers() && !slices.ContainsFunc(h.replicas.list(), hasStopped)
}

// defersToPeers reports whether a replica waits for the other hosts although the arbitrator has offered its vote.
func (h *Host) defersToPeers() bool {
	return slices.ContainsFunc(h.groups.Statuses(), func(s consensus.Status) bool { return s.PeerWait > 0 })
}
