package mnode

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// staying returns the data members of a group that are not to leave it, those
// that join included.
func (p *planner) staying(g Group) []Member {
	return slices.DeleteFunc(g.Data(), p.v.departs)
}

// target is how many data replicas a group should have now. The mnode's own has
// as many as are wanted and there are hosts for.
func (p *planner) target(g Group) int {
	if g.ID != id.Mnode {
		return p.v.wanted(g)
	}
	if g.Moves() {
		return len(g.Move.Hosts)
	}
	room := len(p.staying(g))
	for _, d := range p.v.Live() {
		if p.free(g, d) || p.again(g, d) {
			room++
		}
	}
	voting := slices.DeleteFunc(p.staying(g), func(m Member) bool { return m.Joining })
	return min(max(p.f.NumOfMnodes, len(voting)), room)
}

// free reports whether a dnode may be given a replica of g now.
func (p *planner) free(g Group, d Dnode) bool {
	taken := slices.ContainsFunc(g.Members, func(m Member) bool { return m.Dnode == d.ID && !p.v.gone(m) })
	return !taken && p.f.usable(p.now, d)
}

// awaited reports whether a dnode could be given a replica of g, but for being away.
func (p *planner) awaited(g Group, d Dnode) bool {
	taken := slices.ContainsFunc(g.Members, func(m Member) bool { return m.Dnode == d.ID })
	return !taken && !d.Dropping && !d.Restoring && !d.UUID.IsZero() && !p.f.usable(p.now, d)
}

// again reports whether a dnode has lost its replica of g, and is to get another
// that it has no membership for yet.
func (p *planner) again(g Group, d Dnode) bool {
	lost := false
	for _, m := range g.Members {
		switch {
		case m.Witness || m.Dnode != d.ID:
		case !p.v.gone(m):
			return false
		case !m.Leaving:
			lost = true
		}
	}
	return lost && !d.Dropping
}

// fill gives a group that has too few replicas another member, one at a time:
// on the dnode that has lost one, or else where package balance says.
func (p *planner) fill(g Group, t int) bool {
	if len(p.staying(g)) >= t {
		return false
	}
	var hosts []id.Host
	for _, d := range p.v.Live() {
		again := p.again(g, d)
		if again && !p.free(g, d) {
			p.task(g, "add replica", "dnode %d is to report", d.ID)
			return false // it has just been let in
		}
		if again {
			hosts = []id.Host{d.ID}
			break
		}
		if p.free(g, d) {
			hosts = append(hosts, d.ID)
		}
	}
	if len(hosts) == 0 {
		if away := slices.IndexFunc(p.v.Live(), func(d Dnode) bool { return p.awaited(g, d) }); away >= 0 {
			d := p.v.Live()[away]
			p.task(g, "add replica", "dnode %d (%s) is away: group %d gets its replica there as soon as it is back", d.ID, d.EndPoint, g.ID)
			return false
		}
		p.task(g, "add replica", "no other dnode is there for a replica of group %d: bring one back, or CREATE DNODE another; RESTORE DNODE is for one whose directory is lost for good", g.ID)
		return false
	}
	if p.unhurried(g, t) && !p.takeTurn() {
		p.task(g, "add replica", awaitsItsTurn)
		return false
	}
	beside := p.f.weigh(p.v, g)
	beside.Hosts = hostsOf(p.staying(g))
	d, _ := p.v.Dnode(p.layout().Place(beside, 1, candidates(hosts))[0])
	p.do(Decide{AddMember{Group: g.ID, Dnode: d.ID, UUID: d.UUID, As: g.NextReplica}})
	return true
}

// voters returns who should vote in the group now. It is not ready while a part
// of them is still on its way; whatever brings it nearer is already under way
// then.
func (p *planner) voters(g Group, line GroupReport, leader Dnode, t int) (want []Member, ready bool) {
	keep, leave := p.sort(g, line, leader, t)
	// Whoever leaves stays until as many as are wanted have taken over (R23).
	n := min(max(t-len(keep), 0), len(leave))
	keep, leave = append(keep, leave[:n]...), leave[n:]
	if g.Moves() && len(leave) > 0 && !p.sound(g, line, keep) {
		return nil, false
	}
	led := func(m Member) bool { return m.UUID == leader.UUID }
	if i := slices.IndexFunc(leave, led); i >= 0 { // R21: never remove the leader
		if to, ok := p.successor(keep, line); ok {
			p.task(g, "remove replica", "dnode %d is to hand group %d over", leader.ID, g.ID)
			p.do(Transfer{Group: g.ID, Leader: leader.UUID, To: to.Replica})
			return nil, false
		}
		keep = append(keep, leave[i])
	}
	if len(keep)%2 == 1 || p.v.Arbitrator.EndPoint == "" {
		return keep, len(keep) > 0
	}
	w, ok := p.witness(g)
	if _, votes := line.member(w.Replica); ok && votes && (line.Refusal == peer.Retired || line.Refusal == peer.Tainted) {
		return keep, true // it votes no more under this id: out with it, then it gets another (R23)
	}
	return append(keep, w), ok
}

// sort parts a group's data members into those that should vote, and voters
// that may leave: those whose dnode goes or has lost its directory, the leader
// and those that answer first, and behind them what is more than wanted. A
// member that joins is among neither until it has caught up.
func (p *planner) sort(g Group, line GroupReport, leader Dnode, t int) (keep, leave []Member) {
	var joined []Member
	for _, m := range g.Data() {
		switch {
		case m.Joining && p.v.departs(m):
		case m.Joining:
			if p.caughtUp(g, line, leader, m) {
				joined = append(joined, m)
			}
		case p.v.departs(m):
			leave = append(leave, m)
		default:
			keep = append(keep, m)
		}
	}
	slices.SortStableFunc(leave, func(a, b Member) int {
		return cmp.Or(-compare(a.UUID == leader.UUID, b.UUID == leader.UUID), -compare(p.answers(a), p.answers(b)))
	})
	if n := max(t-len(joined), 1); len(keep) > n {
		var others []Member
		keep, others = p.surplus(g, keep, n, line, leader)
		leave = append(leave, others...)
	}
	return append(keep, joined...), leave
}

// surplus parts the voters of a group into as many as it keeps, and the others. It keeps
// those where it is moved to, then those that answer and have everything, then those that
// package balance would choose, and of equal ones the leader.
func (p *planner) surplus(g Group, list []Member, n int, line GroupReport, leader Dnode) (keep, others []Member) {
	order := slices.SortedFunc(slices.Values(list), func(a, b Member) int {
		return cmp.Or(-compare(a.UUID == leader.UUID, b.UUID == leader.UUID), cmp.Compare(a.Replica, b.Replica))
	})
	among := candidates(hostsOf(order))
	for i, m := range order {
		for _, flaw := range []bool{!g.Move.to(m), !p.answers(m), !inSync(line, m)} { // the worst first
			among[i].Rank = 2*among[i].Rank + compare(flaw, false)
		}
	}
	anew := p.f.weigh(p.v, g)
	p.layout().Remove(anew)
	anew.Hosts = nil
	stay := p.layout().Place(anew, n, among)
	for _, m := range list {
		if slices.Contains(stay, m.Dnode) {
			keep = append(keep, m)
		} else {
			others = append(others, m)
		}
	}
	return keep, others
}

// compare orders false before true.
func compare(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

func (p *planner) answers(m Member) bool {
	r, ok := p.f.Fresh(p.now, m.Dnode)
	return ok && r.UUID == m.UUID
}

// inSync reports whether the leader sees a member answer and hold everything.
func inSync(line GroupReport, m Member) bool {
	s, ok := line.member(m.Replica)
	return ok && !s.Learner && (s.Role == consensus.RoleSlave || s.Role == consensus.RoleMaster)
}

// successor picks the voter that may take a group over.
func (p *planner) successor(keep []Member, line GroupReport) (Member, bool) {
	return find(keep, func(m Member) bool { return inSync(line, m) && p.answers(m) && !p.v.Drained(m.Dnode) })
}

// caughtUp leads a joining data replica to the point where it may vote.
func (p *planner) caughtUp(g Group, line GroupReport, leader Dnode, m Member) bool {
	status, known := line.member(m.Replica)
	switch {
	case !p.confirmed(g, m):
		p.task(g, "add replica", "dnode %d is to create its replica", m.Dnode)
	case !known:
		learner := consensus.Member{Replica: m.Replica, UUID: m.UUID, Learner: true}
		p.task(g, "add replica", "dnode %d is to become a learner", m.Dnode)
		p.do(Change{Group: g.ID, Leader: leader.UUID, Change: consensus.Change{AddLearner: []consensus.Member{learner}}})
	case status.CopyBytes > 0 && status.Match == 0:
		p.task(g, "add replica", "dnode %d has %d%% of %d MB", m.Dnode, 100*status.CopyDone/status.CopyBytes, (status.CopyBytes+999_999)/1_000_000)
	case status.Match+caughtUpEntries < line.Last || status.Match == 0:
		p.task(g, "add replica", "dnode %d has %d of %d entries", m.Dnode, status.Match, line.Last)
	default:
		return true
	}
	return false
}
