package mnode

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file is the shell around lease.Table. Package lease states the rules L1 to L4.

// leaseTable is the master's lease.Table. Its lock is held alone.
type leaseTable struct {
	sync.Mutex
	lease.Table
}

// Lease acquires, renews or releases a lease. A renewal writes nothing and leaves the View unchanged.
func (m *Master) Lease(ctx context.Context, r lease.Request) (lease.Reply, error) {
	if err := r.Check(); err != nil {
		return lease.Reply{}, command.RejectWith(err).Error()
	}

	term, leads := m.mnode.Leads()
	if !leads {
		return lease.Reply{}, &consensus.NotLeaderError{Group: id.Mnode}
	}
	if err := m.executor.Read(ctx, id.Mnode); err != nil { // L2
		return lease.Reply{}, fmt.Errorf("lease %s: %w", r.Name, err)
	}
	return m.stepLease(ctx, term, r)
}

// stepLease passes r to the table, and proposes the resulting change, if any.
func (m *Master) stepLease(ctx context.Context, term id.Term, r lease.Request) (lease.Reply, error) {
	m.leases.Lock()
	v := m.mnode.View() // before the clock, so that no timer starts before its record existed
	// Go's monotonic clock stops while the machine is suspended, which only lengthens the wait.
	reply, swap := m.leases.Step(time.Now(), term, v.Leases, r)
	m.leases.Unlock()
	if swap == nil {
		return reply, nil
	}

	c := command.SwapLease(*swap)
	if err := c.CheckLimit(v); err != nil {
		return lease.Reply{}, err
	}
	result, err := m.propose(ctx, meta.Request{}, c)
	if err != nil {
		return lease.Reply{}, err
	}
	return lease.Reply{Token: result.Number, Acquired: result.Number != 0}, result.Error()
}

// expireLeases frees the expired leases that have no successor, until ctx ends.
func (m *Master) expireLeases(ctx context.Context, term id.Term) {
	for range loop.NowAndEvery(ctx, lease.MinDuration) {
		for _, l := range m.mnode.View().Leases {
			if _, err := m.stepLease(ctx, term, lease.Request{Name: l.Name, Release: true}); err != nil {
				m.log.Debug("freeing an expired lease failed", "lease", l.Name, "err", err)
			}
		}
	}
}
