package mnode

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// staying returns the data members that will remain in g, including joining ones.
func (p *planner) staying(g Group) []Member {
	return slices.DeleteFunc(g.Data(), p.v.departs)
}

// target returns the number of data replicas that g should have now. The mnode group grows to
// NumOfMnodes, limited by the available hosts.
func (p *planner) target(g Group) int {
	if g.ID != id.Mnode {
		return p.v.wanted(g)
	}
	if g.Moves() {
		return len(g.Move.Hosts)
	}
	room := len(p.staying(g))
	for _, d := range p.v.Live() {
		if p.free(g, d) || p.needsRebuild(g, d) {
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

// awaited reports whether d could take a replica of g if it were ready.
func (p *planner) awaited(g Group, d Dnode) bool {
	taken := slices.ContainsFunc(g.Members, func(m Member) bool { return m.Dnode == d.ID })
	return !taken && !d.Dropping && !d.Restoring && !d.UUID.IsZero() && !p.f.usable(p.now, d)
}

// needsRebuild reports whether d has lost its replica of g and has no replacement member yet.
func (p *planner) needsRebuild(g Group, d Dnode) bool {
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

// fill adds one member to a group with fewer than t replicas, and reports whether it did. It
// prefers a dnode that has lost its replica; otherwise package balance chooses the host.
func (p *planner) fill(g Group, t int) bool {
	if len(p.staying(g)) >= t {
		return false
	}
	var hosts []id.Host
	for _, d := range p.v.Live() {
		again := p.needsRebuild(g, d)
		if again && !p.free(g, d) {
			p.task(g, "add replica", "waiting for dnode %d to report", d.ID)
			return false // it has only just joined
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
			p.task(g, "add replica", "dnode %d (%s) is offline: the replica of group %d will be added when it is back online", d.ID, d.EndPoint, g.ID)
			return false
		}
		p.task(g, "add replica", "no other dnode is available for a replica of group %d: bring one back online, or add one with CREATE DNODE; use RESTORE DNODE only if a directory is permanently lost", g.ID)
		return false
	}
	if p.throttledEvacuation(g, t) && !p.takeTurn() {
		p.task(g, "add replica", awaitsItsTurn)
		return false
	}
	beside := p.f.balanceGroup(p.v, g)
	beside.Hosts = hostsOf(p.staying(g))
	d, _ := p.v.Dnode(p.layout().Place(beside, 1, candidates(hosts))[0])
	p.do(Propose{AddMember{Group: g.ID, Dnode: d.ID, UUID: d.UUID, As: g.NextReplica}})
	return true
}

// voters returns the members that should vote in g now. If ready is false, some of them are not
// prepared yet, and voters has planned the steps that prepare them.
func (p *planner) voters(g Group, line GroupReport, leader Dnode, t int) (want []Member, ready bool) {
	keep, leave := p.partitionMembers(g, line, leader, t)
	// Departing members stay until enough replacements have caught up (R23).
	n := min(max(t-len(keep), 0), len(leave))
	keep, leave = append(keep, leave[:n]...), leave[n:]
	if g.Moves() && len(leave) > 0 && !p.remainingInSync(g, line, keep) {
		return nil, false
	}
	led := func(m Member) bool { return m.UUID == leader.UUID }
	if i := slices.IndexFunc(leave, led); i >= 0 { // R21: never remove the leader
		if to, ok := p.successor(keep, line); ok {
			p.task(g, "remove replica", "waiting for dnode %d to transfer leadership of group %d", leader.ID, g.ID)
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
		return keep, true // this ID cannot vote again: remove it, then add a new one (R23)
	}
	return append(keep, w), ok
}

// partitionMembers divides the data members of g into those that should vote and the voters that
// may leave. leave starts with the members whose dnode is being dropped or has lost its directory,
// ordered leader first and then reachable ones. Surplus voters follow. A joining member is in
// neither list until it has caught up.
func (p *planner) partitionMembers(g Group, line GroupReport, leader Dnode, t int) (keep, leave []Member) {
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

// surplus selects n voters of list to keep. It prefers, in this order, move targets, reachable
// members, members in sync, the choice of package balance, and the leader.
func (p *planner) surplus(g Group, list []Member, n int, line GroupReport, leader Dnode) (keep, others []Member) {
	order := slices.SortedFunc(slices.Values(list), func(a, b Member) int {
		return cmp.Or(-compare(a.UUID == leader.UUID, b.UUID == leader.UUID), cmp.Compare(a.Replica, b.Replica))
	})
	among := candidates(hostsOf(order))
	for i, m := range order {
		for _, flaw := range []bool{!g.Move.to(m), !p.answers(m), !inSync(line, m)} { // most significant first
			among[i].Rank = 2*among[i].Rank + compare(flaw, false)
		}
	}
	anew := p.f.balanceGroup(p.v, g)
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

// answers reports whether the directory of m has sent a fresh report.
func (p *planner) answers(m Member) bool {
	r, ok := p.f.Fresh(p.now, m.Dnode)
	return ok && r.UUID == m.UUID
}

// inSync reports whether the leader sees m as a responsive voter that is up to date.
func inSync(line GroupReport, m Member) bool {
	s, ok := line.member(m.Replica)
	return ok && !s.Learner && (s.Role == consensus.RoleSlave || s.Role == consensus.RoleMaster)
}

// successor returns a voter that can take over leadership.
func (p *planner) successor(keep []Member, line GroupReport) (Member, bool) {
	return find(keep, func(m Member) bool { return inSync(line, m) && p.answers(m) && !p.v.Drained(m.Dnode) })
}

// caughtUp reports whether a joining data replica is ready for promotion. If not, it plans the next
// step.
func (p *planner) caughtUp(g Group, line GroupReport, leader Dnode, m Member) bool {
	status, known := line.member(m.Replica)
	switch {
	case !p.confirmed(g, m):
		p.task(g, "add replica", "waiting for dnode %d to create its replica", m.Dnode)
	case !known:
		learner := consensus.Member{Replica: m.Replica, UUID: m.UUID, Learner: true}
		p.task(g, "add replica", "waiting for dnode %d to become a learner", m.Dnode)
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
