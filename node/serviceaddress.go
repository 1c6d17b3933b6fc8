package node

import (
	"context"
	"net/netip"

	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/node/holder"
)

// holdServiceAddress competes for the configured virtual IP address until ctx ends.
func (n *Node) holdServiceAddress(ctx context.Context) error {
	prefix, err := netip.ParsePrefix(n.config.ServiceAddress)
	if err != nil {
		return err
	}
	address, err := holder.NewAddress(prefix)
	if err != nil {
		return err
	}
	select {
	case <-n.host.Started():
	case <-ctx.Done():
	}
	self := lease.Holder{Duration: n.config.ServiceAddressLease, Process: n.config.EndPoint()}
	candidate := holder.Candidate{
		Request:  lease.Request{Name: lease.AddressPrefix + prefix.Addr().String(), Holder: self},
		Resource: address, Send: n.host.Lease, Fatal: func(error) bool { return false }, Log: n.log,
	}
	return candidate.Run(ctx)
}
