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

// endNeedlessWaits ends the wait after a power cut (R58 in docs/internals/quorum.md) for each group whose
// other hosts are back but cannot vote, as after damage to their WAL. It returns when no group waits.
func (h *Host) endNeedlessWaits(ctx context.Context) error {
	for loop.Tick(ctx, peerWaitCheckInterval) == nil {
		statuses := h.groups.Statuses()
		if !slices.ContainsFunc(statuses, func(s consensus.Status) bool { return s.PeerWait > 0 }) {
			break
		}

		for _, g := range h.Overview().NeedlessWaits() {
			h.groups.EndPeerWait(g)
		}
	}
	return nil
}
