package node

import (
	"context"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

func (n *Node) hostClocks() (list []remoteClock) {
	for _, d := range n.host.View().Live() {
		if !d.UUID.IsZero() && d.UUID != n.host.Self() {
			list = append(list, func(ctx context.Context) ([]byte, error) { return n.net.Call(ctx, d.UUID, peer.CallClock, nil) })
		}
	}
	return list
}

func (n *Node) arbitratorClock() []remoteClock {
	view := n.host.View()
	at := view.Arbitrator.EndPoint
	if view.Index == 0 { // the first start
		at = n.config.Arbitrator
	}
	if at == "" {
		return nil
	}
	return []remoteClock{func(ctx context.Context) ([]byte, error) {
		return n.net.CallAddr(ctx, at, n.config.Secrets.Enrol, peer.CallClock, nil)
	}}
}
