package mnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

const (
	taskDrain = "drain dnode"
	// drainRetry is how long a group is left alone after a hand-over that did not come about:
	// each try holds its writes up.
	drainRetry = 5 * time.Second
)

// drain hands away what a drained dnode leads, whatever the key balance says. The dnode
// stays a voter, so it still takes over from a host that dies.
func (p *planner) drain() {
	if p.v.Drain.Dnode == 0 {
		return
	}
	leads := map[id.Host]int{}
	var its []Group
	for _, g := range p.v.Groups {
		if _, d, led := p.f.leader(p.now, p.v, g); led && g.State == Formed {
			leads[d.ID]++
			if p.v.Drained(d.ID) {
				its = append(its, g)
			}
		}
	}
	for _, g := range its {
		if len(g.Data()) > 1 {
			p.tasks = append(p.tasks, Task{Group: g.ID, Dnode: p.v.Drain.Dnode, What: taskDrain, Waiting: p.handAway(g, leads)})
		}
		if g.ID == id.Mnode && len(g.Data()) > 1 && len(p.v.holders()) <= 2 {
			return // what goes before the mnode comes back to it (R44)
		}
	}
}

// handAway gives a group to the fit host that leads least, and says what it waits for.
func (p *planner) handAway(g Group, leads map[id.Host]int) (waiting string) {
	line, from, _ := p.f.leader(p.now, p.v, g)
	fit := slices.DeleteFunc(g.Data(), func(m Member) bool { return m.Dnode == from.ID || !p.relieves(line, m) })
	if len(fit) == 0 || line.Feed > consensus.FeedShut {
		return fmt.Sprintf("no other replica is in sync and on a host that is well: tnode safe %d says more", from.ID)
	}
	to := slices.MinFunc(fit, func(a, b Member) int { return leads[a.Dnode] - leads[b.Dnode] })
	leads[to.Dnode]++
	if p.now.Sub(p.f.Transferred[g.ID]) >= drainRetry {
		p.do(Transfer{Group: g.ID, Leader: from.UUID, To: to.Replica})
	}
	return fmt.Sprintf("dnode %d is to take it over", to.Dnode)
}

// relieves reports whether a member can take its group over, and would not give it back.
func (p *planner) relieves(line GroupReport, m Member) bool {
	d, _ := p.v.Dnode(m.Dnode)
	badDisk := slices.ContainsFunc(p.f.Hosts[d.ID].Report.Findings, alarm.Finding.DiskFails)
	return inSync(line, m) && p.answers(m) && p.f.usable(p.now, d) && !badDisk
}
