package host

import (
	"context"
	"maps"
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
//	inflightCalls.watch   learns the new leader from this host's replica of the group
//	findLeaders           asks the other members, if no local replica knows the leader
//
// A cancelled call may still take effect; the leader detects the retry as a duplicate. inflightCalls
// and leaderCache each have their own mutex.

// call is a forwarded call in progress.
type call struct {
	group  id.Group
	target id.UUID
	began  time.Time
	cancel context.CancelFunc
}

// inflightCalls tracks the forwarded calls in progress, so that one goroutine can cancel those whose
// target is no longer the leader (R46).
type inflightCalls struct {
	leaders leaderCache

	mu  sync.Mutex
	all map[*call]struct{}
}

func (c *inflightCalls) init() { c.all = map[*call]struct{}{} }

func (c *inflightCalls) add(x *call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all[x] = struct{}{}
}

func (c *inflightCalls) remove(x *call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.all, x)
}

// cancelStale cancels the calls whose target differs from the given leader of their group.
func (c *inflightCalls) cancelStale(leaders map[id.Group]id.UUID) {
	c.mu.Lock()
	var stale []*call
	for x := range maps.Keys(c.all) {
		if leader := leaders[x.group]; !leader.IsZero() && leader != x.target {
			stale = append(stale, x)
		}
	}
	c.mu.Unlock()
	for _, x := range stale {
		x.cancel()
	}
}

// slow returns the groups with a call that has taken at least slowCallThreshold, and the call's target.
func (c *inflightCalls) slow() map[id.Group]id.UUID {
	c.mu.Lock()
	defer c.mu.Unlock()
	targets := map[id.Group]id.UUID{}
	for x := range c.all {
		if time.Since(x.began) >= slowCallThreshold {
			targets[x.group] = x.target
		}
	}
	return targets
}

// watch cancels calls to former leaders until ctx ends.
func (c *inflightCalls) watch(ctx context.Context, groups Groups) error {
	for {
		changed := groups.Changed()
		leaders := map[id.Group]id.UUID{}
		for _, s := range groups.Statuses() {
			leaders[s.Group] = s.Leader
		}
		c.cancelStale(leaders)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// leaderCache caches the host that last answered for each group. A host without a replica of a group
// sees none of its elections, and has no other way to locate the leader. The cache is only a hint,
// since a host that is not the leader rejects the call.
type leaderCache struct {
	mu sync.Mutex
	of map[id.Group]id.UUID
}

func (c *leaderCache) get(g id.Group) id.UUID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.of[g]
}

func (c *leaderCache) set(g id.Group, u id.UUID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of == nil {
		c.of = map[id.Group]id.UUID{}
	}
	c.of[g] = u
}

// prune removes the cached leaders that are no longer members of their groups.
func (c *leaderCache) prune(v *meta.View) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.of, func(n id.Group, u id.UUID) bool {
		g, _ := v.Group(n)
		_, member := g.MemberByUUID(u)
		return !member
	})
}

const (
	// slowCallThreshold is how long a call runs before the other members are asked whether they lead. It
	// is also the polling interval, and so the most that polling adds to a failover.
	slowCallThreshold = 50 * time.Millisecond
	// leaderProbeTimeout is the timeout of that request, which needs no disk I/O.
	leaderProbeTimeout = 200 * time.Millisecond
)

// findLeaders cancels calls to former leaders of groups whose elections this host does not see;
// inflightCalls.watch covers the other groups. Without it, a call to a frozen host would last until the
// connection times out.
func (h *Host) findLeaders(ctx context.Context) error {
	var seen *meta.View
	for loop.Pause(ctx, slowCallThreshold) == nil {
		if v := h.View(); v != seen {
			h.inflight.leaders.prune(v)
			seen = v
		}
		var asking sync.WaitGroup
		for n, target := range h.inflight.slow() {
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
		h.inflight.leaders.set(g, member)
		h.inflight.cancelStale(map[id.Group]id.UUID{g: member})
	}
}

// serveLeads answers probeLeader. It fails unless this host leads g.
func (h *Host) serveLeads(_ context.Context, _ id.UUID, g id.Group, _ []byte) ([]byte, error) {
	if s, _ := h.groups.Status(g); s.Leader != h.Self() {
		return nil, &consensus.NotLeaderError{Group: g, Leader: s.Leader}
	}
	return nil, nil
}
