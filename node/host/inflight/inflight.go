// Package inflight tracks the calls that a host forwards to the leaders of Raft groups, so that a
// call to a former leader can be cancelled before it times out.
//
// It also remembers where leaders were found, because a host without a replica of a group sees none
// of its elections. These are only hints: a host that is not the leader rejects the call.
package inflight

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// avoidFor is how long Avoids reports a host. It covers the statements that follow a failover.
const avoidFor = time.Minute

// A Tracker records the calls in progress and the leaders that were found. The zero value is ready
// for use. It is safe for concurrent use.
type Tracker struct {
	mu      sync.Mutex
	calls   map[*call]struct{}
	leaders map[id.Group]id.UUID  // the host that last answered as the leader
	stalled map[id.UUID]time.Time // when a call to the host was last redirected
}

type call struct {
	group  id.Group
	target id.UUID
	began  time.Time
	cancel context.CancelFunc
}

// lock locks t, and creates its maps on first use.
func (t *Tracker) lock() {
	t.mu.Lock()
	if t.calls == nil {
		t.calls, t.leaders, t.stalled = map[*call]struct{}{}, map[id.Group]id.UUID{}, map[id.UUID]time.Time{}
	}
}

// Add records a call for group g to target, which cancel aborts. The caller must call done when the
// call has returned.
func (t *Tracker) Add(g id.Group, target id.UUID, cancel context.CancelFunc) (done func()) {
	c := &call{group: g, target: target, began: time.Now(), cancel: cancel}
	t.lock()
	defer t.mu.Unlock()
	t.calls[c] = struct{}{}
	return func() {
		t.lock()
		defer t.mu.Unlock()
		delete(t.calls, c)
	}
}

// CancelStale cancels the calls whose target differs from the given leader of their group. It
// ignores groups whose leader is missing or zero.
func (t *Tracker) CancelStale(leaders map[id.Group]id.UUID) {
	t.lock()
	defer t.mu.Unlock()
	for c := range t.calls {
		if leader := leaders[c.group]; !leader.IsZero() && leader != c.target {
			t.stalled[c.target] = time.Now()
			c.cancel()
		}
	}
}

// Slow returns the groups with a call that has taken at least d, and that call's target.
func (t *Tracker) Slow(d time.Duration) map[id.Group]id.UUID {
	t.lock()
	defer t.mu.Unlock()
	targets := map[id.Group]id.UUID{}
	for c := range t.calls {
		if time.Since(c.began) >= d {
			targets[c.group] = c.target
		}
	}
	return targets
}

// Avoids reports whether CancelStale has recently cancelled a call to host, and host has not answered
// as a leader since. It may be frozen, so a search for any group's leader should begin elsewhere.
func (t *Tracker) Avoids(host id.UUID) bool {
	t.lock()
	defer t.mu.Unlock()
	at, ok := t.stalled[host]
	return ok && time.Since(at) < avoidFor
}

// Leader returns the host that last answered as the leader of g, or zero.
func (t *Tracker) Leader(g id.Group) id.UUID {
	t.lock()
	defer t.mu.Unlock()
	return t.leaders[g]
}

// SetLeader records that host has answered as the leader of g.
func (t *Tracker) SetLeader(g id.Group, host id.UUID) {
	t.lock()
	defer t.mu.Unlock()
	t.leaders[g] = host
	delete(t.stalled, host)
}

// Prune forgets the leaders that are no longer members of their groups, and expired hosts to avoid.
func (t *Tracker) Prune(v *meta.View) {
	t.lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.stalled, func(_ id.UUID, at time.Time) bool { return time.Since(at) >= avoidFor })
	maps.DeleteFunc(t.leaders, func(n id.Group, host id.UUID) bool {
		g, _ := v.Group(n)
		_, member := g.MemberByUUID(host)
		return !member
	})
}
