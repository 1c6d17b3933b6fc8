package mnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// moveDnodes notes members that answer at another address: the directory is
// the identity, the address is not (R31). An address where another member still
// is stays with that one.
func (p *planner) moveDnodes() {
	for _, d := range p.v.Dnodes {
		r, ok := p.f.Fresh(p.now, d.ID)
		if !ok || d.Dropped || r.UUID != d.UUID || r.EndPoint == "" || r.EndPoint == d.EndPoint {
			continue
		}
		if _, there := p.f.stillAt(p.now, p.v, r.EndPoint); !there {
			p.do(Decide{MoveDnode{UUID: d.UUID, EndPoint: r.EndPoint}})
		}
	}
}

// restoreDnodes keeps the places of dnodes that are to be restored open, until a
// new directory has come or the old one is back: that one has the data.
func (p *planner) restoreDnodes() {
	for _, d := range p.v.Live() {
		if !d.Restoring {
			continue
		}
		if r, ok := p.f.Fresh(p.now, d.ID); ok && r.UUID == d.UUID && p.f.Linked[d.UUID] {
			p.do(Decide{KeepDnode{Dnode: d.ID}})
			continue
		}
		p.tasks = append(p.tasks, Task{Dnode: d.ID, What: taskRestore, Waiting: "an empty directory is to report from " + d.EndPoint})
	}
}

// dropDnodes makes a tombstone of every leaving dnode that nothing needs.
func (p *planner) dropDnodes() {
	for _, d := range p.v.Dnodes {
		if !d.Dropping {
			continue
		}
		if g, busy := p.v.groupOn(d.ID); busy {
			p.tasks = append(p.tasks, Task{Group: g, Dnode: d.ID, What: taskDrop, Waiting: fmt.Sprintf("dnode %d is still a member of group %d", d.ID, g)})
			continue
		}
		p.do(Decide{RemoveDnode{Dnode: d.ID}})
	}
}

// The tasks that are about a dnode.
const (
	taskRestore = "restore dnode"
	taskDrop    = "drop dnode"
	taskRemove  = "remove dnode"
)

const (
	// offlineAfter is the silence after which it is noted that a dnode is offline. A
	// restart is no news.
	offlineAfter = time.Minute
	// minSilence is the silence that a master wants to have seen itself, by a
	// clock that does not step, before it removes anybody. It is at most a tenth of
	// offlineThreshold, or a change of master would start a short one anew.
	minSilence = time.Hour
)

// watchDnodes notes since when dnodes are away, and removes those that stay away
// for longer than offlineThreshold (A27).
func (p *planner) watchDnodes() {
	threshold := p.f.OfflineThreshold
	for _, d := range p.v.Live() {
		if d.UUID.IsZero() || d.Dropping || threshold <= 0 {
			continue
		}
		silent := p.f.silent(p.now, d)
		_, there := p.f.Fresh(p.now, d.ID)
		switch {
		case there && !d.OfflineSince.IsZero():
			p.do(Decide{MarkOffline{Dnode: d.ID}})
		case there || silent <= min(offlineAfter, threshold/2):
		case d.OfflineSince.IsZero():
			p.do(Decide{MarkOffline{Dnode: d.ID, Since: p.now.Add(-silent).UTC()}})
		case p.now.Sub(d.OfflineSince) > threshold && !d.Restoring:
			p.removeOverdue(d, silent)
		}
	}
}

// removeOverdue drops a dnode that has been away for too long, unless its
// replicas have no other place: then it stays a member, and someone must come.
func (p *planner) removeOverdue(d Dnode, silent time.Duration) {
	if why := p.unremovable(d); why != "" {
		p.tasks = append(p.tasks, Task{Dnode: d.ID, What: taskRemove, Waiting: why})
		return
	}
	if silent > min(minSilence, p.f.OfflineThreshold/10) {
		p.do(Decide{DropDnode{Dnode: d.ID, Overdue: true}})
	}
}

// unremovable says why the replicas of a dnode can't be made again elsewhere;
// empty: they can.
func (p *planner) unremovable(d Dnode) string {
	others := 0
	for _, x := range p.v.Live() {
		if x.ID != d.ID && p.f.usable(p.now, x) {
			others++
		}
	}
	if others < 2 {
		return "no two other hosts are there to hold its replicas"
	}
	for _, g := range p.v.Groups {
		m, on := g.at(d.ID)
		if !on || m.Leaving || g.State == Dropping {
			continue
		}
		if others < p.v.wanted(g) {
			return fmt.Sprintf("its replica of vgroup %d has no place to go", g.ID)
		}
		if _, _, led := p.f.leader(p.now, p.v, g); !led {
			return p.v.masterless(g.ID) + " without it"
		}
	}
	if p.v.dispensable(d) != nil {
		return "the other hosts are too few for the replicas that a database is to have"
	}
	return ""
}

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

// A dnode that is dropped while it is well is emptied as gently as one is balanced. Where a copy
// is missing, or a host is silent, nothing waits.

const awaitsItsTurn = "vgroups leave a dnode that is well one at a time, with a pause after each"

// unhurried reports whether a vgroup that is to have t replicas has them all, and needs another
// only because a dnode is dropped.
func (p *planner) unhurried(g Group, t int) bool {
	lacking := func(m Member) bool { return m.Joining || p.v.gone(m) || !p.answers(m) }
	return p.v.evacuates(g) && len(g.Data()) >= t && !slices.ContainsFunc(g.Data(), lacking)
}

// takeTurn reports whether an unhurried vgroup may begin now. Only the first that asks may.
func (p *planner) takeTurn() bool {
	first := !p.turnTaken
	p.turnTaken = true
	return first && !p.f.evacuating(p.now, p.v) && !p.f.Balance.pauses(p.now)
}

// pauses reports whether the last move was too recent for another.
func (b *BalanceFacts) pauses(now time.Time) bool { return now.Sub(b.moved) < b.Interval/pausePart }

// evacuates reports whether a vgroup has a replica on a dnode that is dropped.
func (v *View) evacuates(g Group) bool {
	return g.ID != id.Mnode && g.State != Dropping && slices.ContainsFunc(g.Data(), func(m Member) bool {
		d, _ := v.Dnode(m.Dnode)
		return d.Dropping
	})
}

// evacuating reports whether such a replica is being replaced.
func (f *Facts) evacuating(now time.Time, v *View) bool {
	return slices.ContainsFunc(v.Groups, func(g Group) bool {
		if !slices.ContainsFunc(g.Members, func(m Member) bool { return m.Joining && !m.Witness }) || !v.evacuates(g) {
			return false
		}
		_, _, led := f.leader(now, v, g)
		return led
	})
}
