package host

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/lease"
)

// Lease sends r to the mnode leader. It sets r.Drained, and fails unless this host serves clients.
func (h *Host) Lease(ctx context.Context, r lease.Request) (lease.Reply, error) {
	if err := h.Readiness().Err(); err != nil {
		return lease.Reply{}, err
	}
	r.Drained = h.View().Drained(h.Dnode()) || h.ReachesMaster() != nil
	return methodLease.Call(ctx, h.Forward, id.Mnode, r)
}

func (h *Host) serveLease(ctx context.Context, _ id.Group, r lease.Request) (lease.Reply, error) {
	m, err := h.requireMnode()
	if err != nil {
		return lease.Reply{}, err
	}
	return m.Lease(ctx, r)
}
