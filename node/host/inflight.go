package host

import (
	"context"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file redirects forwarded calls after a leader change. A call to a frozen leader would otherwise
// wait for its timeout, long after another host has been elected. Two workers cancel such calls, and
// Forward then retries them at the new leader:
//
//	watchLeaders   learns the new leader from this host's replica of the group
//	findLeaders    asks the other members, if no local replica knows the leader
//
// A cancelled call may still take effect; the leader detects the retry as a duplicate. The state is
// in Host.inflight.

// watchLeaders cancels calls to former leaders until ctx ends.
func (h *Host) watchLeaders(ctx context.Context) error {
	for {
		changed := h.groups.Changed()
		leaders := map[id.Group]id.UUID{}
		for g := range h.inflight.Slow(0) { // all groups with a call in progress
			s, _ := h.groups.Status(g)
			leaders[g] = s.Leader
		}
		h.inflight.CancelStale(leaders)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

const (
	// slowCallThreshold is how long a call runs before the other members are asked whether they lead. It
	// is also the polling interval, and so the most that polling adds to a failover.
	slowCallThreshold = 50 * time.Millisecond
	// leaderProbeTimeout is the timeout of that request, which needs no disk I/O.
	leaderProbeTimeout = 200 * time.Millisecond
)

// findLeaders cancels calls to former leaders of groups whose elections this host does not see;
// watchLeaders covers the other groups. Without it, a call to a frozen host would last until the
// connection times out.
func (h *Host) findLeaders(ctx context.Context) error {
	var seen *meta.View
	for loop.Tick(ctx, slowCallThreshold) == nil {
		if v := h.View(); v != seen {
			h.inflight.Prune(v)
			seen = v
		}
		var asking sync.WaitGroup
		for n, target := range h.inflight.Slow(slowCallThreshold) {
			if s, ok := h.groups.Status(n); ok && !s.Leader.IsZero() {
				continue
			}
			g, _ := seen.Group(n)
			for _, m := range g.DataMembers() {
				if m.UUID != target && m.UUID != h.Self() {
					asking.Go(func() { h.probeLeader(ctx, n, m.UUID) })
				}
			}
		}
		asking.Wait()
	}
	return nil
}

// probeLeader asks member whether it leads g, and if so redirects the calls for g to it.
func (h *Host) probeLeader(ctx context.Context, g id.Group, member id.UUID) {
	ctx, cancel := context.WithTimeout(ctx, leaderProbeTimeout)
	defer cancel()
	if _, err := h.try(ctx, member, g, methodLeads, nil); err == nil {
		h.inflight.SetLeader(g, member)
		h.inflight.CancelStale(map[id.Group]id.UUID{g: member})
	}
}

// serveLeads answers probeLeader and compareWithLeader. It fails unless this host leads g, and
// otherwise returns the encoded term history of g.
func (h *Host) serveLeads(_ context.Context, _ id.UUID, g id.Group, _ []byte) ([]byte, error) {
	s, _ := h.groups.Status(g)
	if s.Leader != h.Self() {
		return nil, &consensus.NotLeaderError{Group: g, Leader: s.Leader}
	}
	return s.Terms.Encode(), nil
}
