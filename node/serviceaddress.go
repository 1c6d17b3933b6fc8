package node

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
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

// reportServiceAddress sets the fields of h that concern the service address.
func (n *Node) reportServiceAddress(h *core.HostHealth) {
	address, _, _ := strings.Cut(n.config.ServiceAddress, "/")
	if address == "" {
		return
	}
	h.ServiceAddress = fmt.Sprintf("%s:%d", address, n.config.HTTPPort)
	h.AddressProblem = n.address.problem()
	h.LeaseProblem = leaseProblem(n.config.ServiceAddressLease, h.Links[n.host.View().Arbitrator.UUID].RTT)
}

// leaseProblem returns a remedy if renewals that wait for the arbitrator would be too late, or "".
// The rule is that of docs/guides/service-address.md.
func leaseProblem(duration, rtt time.Duration) string {
	const nearRTT = 300 * time.Millisecond
	needed := lease.MinDuration + time.Second + 2*rtt.Truncate(100*time.Millisecond)
	if rtt <= nearRTT || duration >= needed {
		return ""
	}
	advised := needed.Truncate(time.Second) + time.Second
	return fmt.Sprintf("its lease is too short for the round trip to the arbitrator: set serviceAddressLease %v, and restart it", advised)
}
