package node

import (
	"context"
	"net/netip"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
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

// serviceAddressFindings reports a configured service address that has none of the leases.
func serviceAddressFindings(setting string, leases []lease.Record) []alarm.Finding {
	address, _, _ := strings.Cut(setting, "/")
	if address == "" || lease.Find(leases, lease.AddressPrefix+address).Token != 0 {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.NoServiceAddress, Object: address, Description: "no host has this service address: clients that use it cannot connect",
		Action: `search the logs of the data hosts for "lease operation failed", and check the setting serviceAddress`,
	}}
}
