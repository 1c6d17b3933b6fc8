package core

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// An election begins when a replica asks for votes. The library asks after an election
// timeout, at the pace of tickRaft, and when a leader hands over (handover.go). Whoever
// knows sooner that there is nobody to wait for, asks at once:
//
//	it is the only voter                              campaignAlone
//	its group is formed beside the mnode's master     campaignBesideMnode (R44)
//	a copy has become its state, and nobody leads     campaignAfterCopy (R3)
//	its leader's process has ended                    gone (R32)
//	its leader's disk hangs                           peerHangs (R43)
//	two have asked in one term, and neither has won   breakTie (R32)
//
// Invariants: only a voter that works and is formed asks (canLead), and none whose state
// is about to be replaced by a copy (route). Nothing here decides who wins: to ask in
// vain costs a moment, never an entry.

// election is what a replica remembers of elections.
type election struct {
	previous   previousLeader // the leadership before
	partOfTick time.Duration  // that the library has not been told of (tickRaft)
	tie        tie
	takeover   takeover
	moved      moved
}

// canLead reports whether this replica may campaign.
func (g *group) canLead() bool {
	return g.formed && g.fault == nil && !g.leading() && (in(g.conf.voters[0], g.self) || in(g.conf.voters[1], g.self))
}

// campaign asks for votes, if this replica may. The library refuses at worst.
func (g *group) campaign() {
	if g.canLead() {
		_ = g.node.Campaign()
	}
}

// campaignAlone is for a replica that starts: nobody else could lead, so why wait?
func (g *group) campaignAlone() {
	if g.conf.alone() {
		g.campaign()
	}
}

// campaignBesideMnode is for a new group: the host that leads the mnode leads it, too (R44).
func (m *Machine) campaignBesideMnode(g *group) {
	if mn := m.groups[id.Mnode]; mn != nil && mn.leading() {
		g.campaign()
	}
}

// campaignAfterCopy makes up for what this replica did not ask while it took the copy.
func (g *group) campaignAfterCopy() {
	if g.leader == 0 {
		g.campaign()
	}
}

// gone handles a host whose process is known to have ended: nobody needs to
// wait for its silence. Of several hosts that could take over, the one with the
// lowest replica id does, at once; the others forget their leader, so that they
// may vote (R32). A host's campaigns share frames and one sync, so they need no
// bound.
func (m *Machine) gone(u id.UUID, cause Cause) {
	l := m.peer(u)
	l.refused, l.goodbye = true, l.goodbye || cause == CauseStopped
	m.recordCause(u, cause)
	for _, g := range m.sorted() {
		if g.fault != nil || !g.formed {
			continue
		}
		m.touch(g)
		if g.leader == 0 || g.conf.members[g.leader].UUID != u || !g.canLead() {
			continue
		}
		m.guard(g, func() {
			if g.firstAlive(m) == g.self {
				g.campaign()
			} else {
				_ = g.node.ForgetLeader()
			}
		})
	}
}

// firstAlive is the data voter with the lowest id whose process is not known to have ended.
func (g *group) firstAlive(m *Machine) id.Replica {
	for _, r := range g.conf.dataVoters() {
		if r == g.self || !m.peer(g.conf.members[r].UUID).refused {
			return r
		}
	}
	return g.self
}

// tie is an election in which another replica asks for votes, too, and this one is to
// try again first.
type tie struct {
	term id.Term // zero: none
	at   time.Duration
}

// tied notes a request for votes in a term in which this replica asks for them itself.
// With the third member away neither gets a majority, and both would wait for another
// election timeout, perhaps an equal one. Instead the one with the longer log, of
// equals the one with the lower id, tries again earlier (R32).
func (m *Machine) tied(g *group, r *raftpb.Message) {
	own, last := g.node.BasicStatus(), g.log.last
	if own.RaftState != raft.StateCandidate || own.GetTerm() != r.GetTerm() {
		return
	}
	first := cmp.Or(cmp.Compare(last.Term, id.Term(r.GetLogTerm())), cmp.Compare(last.Index, id.Index(r.GetIndex())),
		cmp.Compare(r.GetFrom(), uint64(g.self)))
	if first > 0 {
		g.election.tie = tie{term: id.Term(own.GetTerm()), at: m.now}
	}
}

// breakTie tries again, unless a slow arbitrator has decided the election meanwhile.
func (m *Machine) breakTie(g *group) {
	if g.election.tie.term == 0 || m.now-g.election.tie.at < m.conf.SilentAfter+2*m.wayToWitness(g) {
		return
	}
	if own := g.node.BasicStatus(); own.RaftState == raft.StateCandidate && id.Term(own.GetTerm()) == g.election.tie.term {
		_ = g.node.Campaign()
	}
	g.election.tie = tie{}
}

// takeover is a try to lead in place of a leader whose disk hangs.
type takeover struct {
	from  id.Replica // that leader; zero: no try
	until time.Duration
}

// peerHangs handles KindHung: the leader asks this host to take over (R43(3)).
func (m *Machine) peerHangs(g *group, msg *peer.Message) {
	from, ok := g.conf.members[msg.From]
	if !ok || m.disk.hung || g.leader != msg.From || g.term != msg.Term {
		return
	}
	l := m.peer(from.UUID)
	l.hung, l.hungAt = true, m.now
	if g.canLead() {
		g.election.takeover = takeover{from: msg.From, until: m.now + m.conf.Tick + 2*m.wayToWitness(g)}
		g.campaign()
	}
}

// wellAgain notes that a leader leads on and has not said for a while that its disk hangs:
// it syncs again. One that others lead has to show it (answeredInTerm).
func (m *Machine) wellAgain(u id.UUID) {
	if l := m.peer(u); l.hung && m.now-l.hungAt > 3*sayHungEvery {
		l.hung = false
	}
}

// ignores reports whether a word of the hung leader is to be passed over. The next one
// of its entries would end the try before the arbitrator has answered, and it sends
// them all the time. The try is as short as the way there allows, so that a leader that
// stays is soon heard again.
func (g *group) ignores(from id.Replica, now time.Duration) bool {
	try := g.election.takeover
	return try.from == from && now < try.until && g.node.BasicStatus().RaftState == raft.StatePreCandidate
}

// patience is by how much longer than usual an election of g takes, and a leader of g
// may lack a quorum: from the silence of a replica on, the arbitrator must be asked and
// have answered, though it takes twice as long as it usually does.
func (m *Machine) patience(g *group) time.Duration {
	if way := m.wayToWitness(g); way > 0 {
		return max(0, m.conf.SilentAfter+2*m.conf.Tick+2*way-m.conf.election())
	}
	return 0
}

// tickRaft moves the library's clock by one tick, or, for a replica that waits for a far
// arbitrator, by a part of one. A leader says all the same that it is well.
func (m *Machine) tickRaft(g *group) {
	if g.role != raft.StateFollower {
		election := m.conf.election()
		whole := election + m.patience(g)
		if g.election.partOfTick += election; g.election.partOfTick < whole {
			m.beat(g)
			return
		}
		g.election.partOfTick -= whole
	}
	g.node.Tick()
}

// beat says what the library's heartbeat would. g.role and g.term are those of the last
// drain: a message earlier in this step may have ended that leadership.
func (m *Machine) beat(g *group) {
	if !g.leading() || g.hardTerm() != g.term {
		return
	}
	for _, r := range slices.Sorted(maps.Keys(g.progress)) {
		if r != g.self {
			m.route(g, &raftpb.Message{
				Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(g.self)), To: new(uint64(r)), Term: new(uint64(g.term)),
				Commit: new(uint64(min(g.match(r), g.commit()))), // what it certainly has
			})
		}
	}
}
