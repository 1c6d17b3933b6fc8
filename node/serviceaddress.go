package node

import (
	"context"
	"net/netip"
	"strings"
	"sync/atomic"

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
	n.address.Resource, err = holder.NewAddress(prefix)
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
		Resource: &n.address, Send: n.host.Lease, Fatal: func(error) bool { return false }, Log: n.log,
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

// checkedAddress remembers whether this host could take the service address. A candidate checks that
// several times a second, also while another host has the address.
type checkedAddress struct {
	holder.Resource
	lastCheck atomic.Pointer[error]
}

// Check implements holder.Resource.
func (a *checkedAddress) Check() error {
	err := a.Resource.Check()
	a.lastCheck.Store(&err)
	return err
}

// problem returns the error of the last Check, or "". Any goroutine may call it.
func (a *checkedAddress) problem() string {
	if err := a.lastCheck.Load(); err != nil && *err != nil {
		return (*err).Error()
	}
	return ""
}

// findings reports that the named host could not take the address. Any goroutine may call it.
func (a *checkedAddress) findings(host string) []alarm.Finding {
	problem := a.problem()
	if problem == "" {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.NoServiceAddress, Object: host, Description: "it cannot take the service address: " + problem,
		Action: "check the cable and the address of its interface for clients, and its setting serviceAddress",
	}}
}
