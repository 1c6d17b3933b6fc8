package node

import (
	"context"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/node/host/clock"
)

// This file supplies node/host/clock with the remote clocks of which it takes the median. The lists are
// built from the current metadata for each round of polling.

// hostClocks returns the clocks of the other data hosts that have joined.
func (n *Node) hostClocks() clock.Remotes {
	clocks := clock.Remotes{}
	for _, d := range n.host.View().CurrentDnodes() {
		if !d.UUID.IsZero() && d.UUID != n.host.Self() {
			clocks[d.ID] = func(ctx context.Context) ([]byte, error) { return n.net.Call(ctx, d.UUID, peer.CallClock, nil) }
		}
	}
	return clocks
}

// arbitratorClock returns the arbitrator's clock, or nothing if the cluster has no arbitrator. It
// calls by address, because a host is not always connected to the arbitrator.
func (n *Node) arbitratorClock() clock.Remotes {
	view := n.host.View()
	at := view.Arbitrator.EndPoint
	if view.Index == 0 { // the first start
		at, _, _ = strings.Cut(n.config.Arbitrator, ",")
	}
	if at == "" {
		return nil
	}
	return clock.Remotes{0: func(ctx context.Context) ([]byte, error) {
		return n.net.CallPinned(ctx, at, view.Arbitrator.UUID, view.EnrolKey(n.config.Secrets.Enrol), peer.CallClock, nil)
	}}
}
