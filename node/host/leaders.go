package host

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// leaders remembers who has answered last for each group. A host without a replica of a
// group sees none of its elections, and has nothing else to go by. It is a hint: whoever is
// asked wrongly refuses.
type leaders struct {
	mu sync.Mutex
	of map[id.Group]id.UUID
}

func (l *leaders) get(g id.Group) id.UUID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.of[g]
}

func (l *leaders) set(g id.Group, u id.UUID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.of == nil {
		l.of = map[id.Group]id.UUID{}
	}
	l.of[g] = u
}

// prune forgets who is no member of its group any more.
func (l *leaders) prune(v *mnode.View) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.of, func(n id.Group, u id.UUID) bool {
		g, _ := v.Group(n)
		_, member := g.On(u)
		return !member
	})
}

const (
	// slowCall is how long a call is under way until the other members are asked whether
	// they lead, and how often they are: it adds at most that to a failover.
	slowCall = 50 * time.Millisecond
	// leadsWithin is how long their answer is waited for; it takes no disk.
	leadsWithin = 200 * time.Millisecond
)

// findLeaders does for groups whose leader this host does not see what flights.watch does for the
// others. Without it a call to a host that has frozen would last until the connection is given up.
func (h *Host) findLeaders(ctx context.Context) error {
	var seen *mnode.View
	for loop.Pause(ctx, slowCall) == nil {
		if v := h.View(); v != seen {
			h.flights.leaders.prune(v)
			seen = v
		}
		var asking sync.WaitGroup
		for n, target := range h.flights.slow() {
			if s, ok := h.groups.Status(n); ok && !s.Leader.IsZero() {
				continue
			}
			g, _ := seen.Group(n)
			for _, m := range g.Data() {
				if m.UUID != target && m.UUID != h.Self() {
					asking.Go(func() { h.askLeads(ctx, n, m.UUID) })
				}
			}
		}
		asking.Wait()
	}
	return nil
}

// askLeads sends the calls for a group to a member, if that says that it leads.
func (h *Host) askLeads(ctx context.Context, g id.Group, member id.UUID) {
	ctx, cancel := context.WithTimeout(ctx, leadsWithin)
	defer cancel()
	if _, err := h.try(ctx, member, g, methodLeads, nil); err == nil {
		h.flights.leaders.set(g, member)
		h.flights.abandon(map[id.Group]id.UUID{g: member})
	}
}

func (h *Host) serveLeads(_ context.Context, _ id.UUID, g id.Group, _ []byte) ([]byte, error) {
	if s, _ := h.groups.Status(g); s.Leader != h.Self() {
		return nil, &consensus.NotLeaderError{Group: g, Leader: s.Leader}
	}
	return nil, nil
}
