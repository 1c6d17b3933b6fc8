package host

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/lease"
)

// Lease sends r to the mnode leader. It sets r.Drained, and fails unless this host serves clients.
func (h *Host) Lease(ctx context.Context, r lease.Request) (reply lease.Reply, err error) {
	if err := h.Readiness().Err(); err != nil {
		return reply, err
	}
	r.Drained = h.View().Drained(h.Dnode()) || h.ReachesMaster() != nil
	body, err := json.Marshal(r)
	if err != nil {
		return reply, err
	}
	if body, err = h.Forward(ctx, id.Mnode, methodLease, body); err != nil {
		return reply, err
	}
	err = json.Unmarshal(body, &reply)
	return reply, err
}

func (h *Host) serveLease(ctx context.Context, _ id.UUID, _ id.Group, body []byte) ([]byte, error) {
	var r lease.Request
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("read lease request: %w", err)
	}
	m, err := h.requireMnode()
	if err != nil {
		return nil, err
	}
	reply, err := m.Lease(ctx, r)
	if err != nil {
		return nil, err
	}
	return json.Marshal(reply)
}
