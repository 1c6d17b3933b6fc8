package node

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file handles a divergence: two hosts have committed different entries (R53 in
// docs/internals/quorum.md). The host that detects it stops like one with a stale data directory
// (stale.go), which preserves its rows. It then rejects the other host in every handshake, so that
// both raise the alarm. The state is in the Record, and the goroutine of Run writes it.

const divergedAction = "keep both data directories: each may have rows that the other lacks; " +
	"make sure that the arbitrator runs only once, and follow docs/guides/diverged.md"

// markDiverged stops this host after one of its replicas has detected a divergence.
func (n *Node) markDiverged(e *consensus.DivergedError) {
	n.saveDivergedPeer(e.Leader)
	n.markStale(staleRejection{reason: fmt.Sprintf("%s%s: %v", peer.DivergedPrefix, n.nameOf(e.Leader), e)})
}

// onPeerDiverged handles the rejection by a host that has stopped. It does not block: the next
// handshake repeats the rejection. An arbitrator has no log, so it cannot make this claim.
func (n *Node) onPeerDiverged(by peer.Remote) {
	if by.Host == 0 || n.isStale() || len(n.divergedFindings()) > 0 {
		return
	}
	select {
	case n.divergedPeers <- by.UUID:
	default:
	}
}

func (n *Node) saveDivergedPeer(u id.UUID) {
	if err := n.record.SaveDivergedPeer(u); err != nil {
		n.log.Error("recording the divergence failed", "peer", u.Short(), "err", err)
	}
}

// divergedFindings reports a host that has diverged from this one, until its directory is replaced.
func (n *Node) divergedFindings() []alarm.Finding {
	u := n.record.DivergedPeer()
	d, member := n.host.View().DnodeOf(u)
	if u.IsZero() || !member || d.Dropped {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.Diverged, Object: dnodeName(d.ID), Action: divergedAction,
		Description: fmt.Sprintf("%s has diverged from %s: there were two masters, and its writes of that time are missing here", d.EndPoint, n.name()),
	}}
}
