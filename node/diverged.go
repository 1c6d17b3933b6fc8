package node

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file handles a divergence: two hosts have committed different entries (R53 in
// docs/internals/quorum.md). The host that detects it stops like one with a stale data directory
// (stale.go), which preserves its rows. It then informs the other host, so that
// both raise the alarm. The state is in the Record.

const divergedAction = "keep both data directories: each may have rows that the other lacks; " +
	"the cause is a disk that has lost writes in a power cut, or an arbitrator that ran twice; " +
	"make sure that the arbitrator runs only once, and follow tnode help reference/rare-failures#two-masters"

// methodDiverged informs a host that the caller has stopped because their logs conflict. It has no body.
const methodDiverged = "host.diverged"

// markDiverged stops this host after one of its replicas has detected a divergence.
func (n *Node) markDiverged(e *consensus.DivergedError) {
	n.markStale(staleRejection{reason: fmt.Sprintf("diverged from %s: %v", n.nameOf(e.Leader), e), divergedFrom: e.Leader})
}

// announceDivergence calls methodDiverged on u every second, until a call succeeds. It returns when ctx ends.
func (n *Node) announceDivergence(ctx context.Context, u id.UUID) error {
	for range loop.NowAndEvery(ctx, time.Second) {
		if _, err := n.net.Call(ctx, u, methodDiverged, nil); err == nil {
			break
		}
	}
	<-ctx.Done()
	return nil
}

// serveDiverged implements methodDiverged.
func (n *Node) serveDiverged(_ context.Context, from id.UUID, _ []byte) ([]byte, error) {
	if d, member := n.host.View().DnodeOf(from); !member || d.Dropped {
		return nil, fmt.Errorf("data directory %s is not a member of the cluster", from.Short())
	}
	return nil, n.record.SaveDivergedPeer(from)
}

// divergedPeer returns the host that has diverged from this one, until its directory is replaced. It
// returns zero if there is none.
func (n *Node) divergedPeer() meta.Dnode {
	u := n.record.DivergedPeer()
	d, member := n.host.View().DnodeOf(u)
	if u.IsZero() || !member || d.Dropped {
		return meta.Dnode{}
	}
	return d
}

// divergedFindings reports the result of divergedPeer.
func (n *Node) divergedFindings() []alarm.Finding {
	d := n.divergedPeer()
	if d.ID == 0 || n.isStale() { // a stopped host has its own alarm
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.Diverged, Object: status.DnodeName(d.ID), Action: divergedAction,
		Description: fmt.Sprintf("%s has diverged from %s: it has writes that are missing here", d.EndPoint, n.host.Name()),
	}}
}
