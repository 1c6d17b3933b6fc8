package core

import (
	"slices"

	"go.etcd.io/raft/v3"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file derives roles and modes from the machine's state on demand; they are never persisted (R20
// in docs/internals/quorum.md). Like Step, these methods may be called only by the owner of the
// Machine.
//
// A [Role] describes one member for operators: master (the leader), slave (a follower that is up to
// date), unsynced (reachable, but not up to date) or offline. A [Mode] describes a whole group, and
// only the leader computes it:
//
//	ModeSync          in sync: commits do not need the arbitrator (see inSync)
//	ModeSyncRecover   not in sync yet, but all data voters respond
//	ModeAsync         not in sync, and a data voter does not respond

// Status returns every group as this host sees it, ordered by group. Values that depend on time
// or on other hosts' liveness date from the group's last tick.
// Successive results share their Members and Terms, which
// the caller must not modify.
func (m *Machine) Status() []Status {
	list := make([]Status, 0, len(m.order))
	for _, g := range m.sorted() {
		if g.statusStale {
			g.status, g.statusStale = m.status(g), false
		}
		list = append(list, g.status)
	}
	return list
}

// View is the subset of a group's Status that is cheap to compute. It is unrelated to the mnode's
// metadata view.
type View struct {
	Term       id.Term
	Leader     id.UUID // zero: none known
	Arbitrator ArbitratorState
	Formed     bool // the mnode has confirmed that all members exist, so the replica is active
}

// View returns this host's view of a group, and false if the host has no replica of it.
func (m *Machine) View(gid id.Group) (View, bool) {
	g := m.groups[gid]
	if g == nil {
		return View{}, false
	}
	return g.view(), true
}

func (g *group) view() View {
	v := View{Term: g.term, Formed: g.formed}
	if g.node != nil && g.fault == nil { // a stopped replica does not learn of elections
		v.Leader = g.conf.members[g.leader].UUID
	}
	if g.leading() && len(g.feeders) > 0 {
		v.Arbitrator = g.engagement.state
	}
	return v
}

// status returns the Status of g. Only a leader has feeders, which send log positions to the
// arbitrator, so only a leader reports whether the arbitrator refuses them or responds late.
func (m *Machine) status(g *group) Status {
	v := g.view()
	s := Status{
		Group: g.id, Self: g.self, Term: v.Term, Leader: v.Leader, Arbitrator: v.Arbitrator, Formed: v.Formed,
		Applied: g.applied, Faulty: g.fault, FirstTerm: g.firstTerm,
	}

	// The previous result may still be in use, so its slices are reused only if they are unchanged.
	s.Terms = g.status.Terms
	if !slices.Equal(s.Terms, g.terms) {
		s.Terms = slices.Clone(g.terms)
	}
	if g.log != nil {
		s.Last = g.log.last.Index
	}
	if g.node == nil {
		return s
	}

	s.Commit = g.commit()
	s.Role = g.roleOf(m, g.self)
	s.Behind = !g.servesSoon(m.now)
	s.Changing = g.conf.joint()
	if g.leader == 0 {
		s.Leaderless = m.now - g.leaderSince
		s.PeerWait = m.peerWaitLeft(g)
	}

	if g.leading() {
		s.Changing = s.Changing || g.conf.proposed > g.applied || g.transferring()
		s.OneCopyAge, s.OneCopyBytes = m.oneCopy(g)
		s.Mode, s.Blocked = m.mode(g), g.ready() && m.lacksCopy(g)
		for _, f := range g.feeders { // two while one replaces another
			s.Refusal = max(s.Refusal, f.refusal)
			s.Unanswered = max(s.Unanswered, f.unanswered(m.now)-m.peer(f.to.UUID).rtt.min())
		}
	}

	members := make([]MemberStatus, 0, 8) // on the stack
	for _, mem := range g.conf.ordered {
		members = append(members, MemberStatus{Member: mem, Role: g.roleOf(m, mem.Replica), Match: g.match(mem.Replica)})
	}
	s.Members = g.status.Members
	if !slices.Equal(s.Members, members) {
		s.Members = append([]MemberStatus(nil), members...)
	}
	return s
}

// mode returns the Mode of a group that this host leads (R20).
func (m *Machine) mode(g *group) Mode {
	if m.inSync(g) {
		return ModeSync
	}
	answering := true
	for _, r := range g.conf.dataVoters() {
		answering = answering && m.responsive(g, r)
	}
	if answering {
		return ModeSyncRecover
	}
	return ModeAsync
}

// roleOf returns the role of member r as seen by this host. A leader derives it from the member's
// acknowledgements. A follower has exact information only about itself and its leader.
// A replica counts as up to date if its log reaches g.commitBefore, the commit index of a second ago.
func (g *group) roleOf(m *Machine, r id.Replica) Role {
	mem := g.conf.members[r]

	switch {
	case g.fault != nil || !g.formed:
		return RoleOffline
	case r == g.leader && (r != g.self || g.ready()):
		return RoleMaster
	case mem.Witness:
		if l := m.peer(mem.UUID); l.heard && m.now-l.heardAt <= 2*m.conf.PulseInterval {
			return RoleSlave
		}
		return RoleOffline
	case r == g.self && m.withdrawnFrom(g):
		return RoleUnsynced
	case r == g.self:
		if g.role != raft.StateFollower || g.leader == 0 || mem.Learner || g.log.durable < g.commitBefore || g.installingSnapshot() {
			return RoleUnsynced
		}
		return RoleSlave
	// Another data member: only a leader knows how far its log reaches, so any other replica goes by when it last
	// heard from that host.
	case !g.leading():
		if l := m.peer(mem.UUID); l.heard && m.now-l.heardAt <= m.conf.SilentAfter {
			return RoleSlave
		}
		return RoleOffline
	case !m.responsive(g, r):
		return RoleOffline
	case mem.Learner || g.match(r) < g.commitBefore:
		return RoleUnsynced
	}
	return RoleSlave
}

// Remembers reports whether this replica still has every entry of a term that it has ever acknowledged (R61).
func (s Status) Remembers(term id.Term) bool { return s.FirstTerm != 0 && s.FirstTerm <= term }
