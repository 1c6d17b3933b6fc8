package core

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file tracks the members of a group, and proposes and applies membership changes; the
// timeouts are in config.go. A change of voters passes through a joint configuration, which needs a
// majority of both halves: the incoming voters and the outgoing ones. endJoint (lead.go) leaves it.
// Each replica id is bound to the UUID of the data directory that stores the replica. Rules such as
// R29 are in docs/internals/quorum.md.

// configuration is the membership of a group as of one log entry.
//
// Invariant: the voters change only through a committed entry, or through a snapshot that includes
// one. Each voter and learner is bound to one directory (R29).
type configuration struct {
	index    id.Index              // of the entry that created it
	state    *raftpb.ConfState     // voters and learners in the Raft library's form
	members  map[id.Replica]Member // includes outgoing members
	voters   [2][]id.Replica       // incoming, and outgoing while joint
	learners []id.Replica
	ordered  []Member // the values of members by replica id, for the loops that run on every tick

	proposed id.Index               // index of the last change that this replica proposed
	unknown  map[id.Replica]id.UUID // directories of senders that are not in members
}

func newConfiguration(index id.Index, members ...Member) configuration {
	c := configuration{index: index, members: map[id.Replica]Member{}, unknown: map[id.Replica]id.UUID{}}
	c.bind(members)
	return c
}

// bind records the directory of each member.
func (c *configuration) bind(members []Member) {
	for _, mem := range members {
		c.members[mem.Replica] = mem
		delete(c.unknown, mem.Replica)
	}
	c.sortMembers()
}

// sortMembers updates c.ordered after a change of c.members.
func (c *configuration) sortMembers() {
	c.ordered = slices.SortedFunc(maps.Values(c.members), func(a, b Member) int { return cmp.Compare(a.Replica, b.Replica) })
}

// set adopts the voters and learners of cs, and returns the members that it removed.
func (c *configuration) set(cs *raftpb.ConfState) (removed []id.Replica) {
	c.state = cs
	c.voters = [2][]id.Replica{replicas(cs.Voters), replicas(cs.VotersOutgoing)}
	c.learners = replicas(cs.Learners)
	for _, r := range replicas(cs.LearnersNext) {
		if !in(c.learners, r) {
			c.learners = append(c.learners, r)
		}
	}

	for r, mem := range c.members {
		mem.Learner = in(c.learners, r)
		c.members[r] = mem
		if !mem.Learner && !in(c.voters[0], r) && !in(c.voters[1], r) {
			delete(c.members, r)
			removed = append(removed, r)
		}
	}

	c.sortMembers()
	return removed
}

func replicas(ids []uint64) []id.Replica {
	list := make([]id.Replica, len(ids))
	for i, r := range ids {
		list[i] = id.Replica(r)
	}
	slices.Sort(list)
	return list
}

// alone reports whether there is one voter only.
func (c *configuration) alone() bool { return len(c.voters[0]) == 1 && len(c.voters[1]) == 0 }

// isVoter reports whether r votes in either half.
func (c *configuration) isVoter(r id.Replica) bool { return in(c.voters[0], r) || in(c.voters[1], r) }

// pairsOnly reports whether an arbitrator is a member, and neither half has more than two data voters.
func (c *configuration) pairsOnly() bool {
	for _, half := range c.voters {
		data := 0
		for _, r := range half {
			if !c.members[r].Witness {
				data++
			}
		}
		if data > 2 {
			return false
		}
	}
	return c.hasWitness()
}

// hasWitness reports whether an arbitrator is a member.
func (c *configuration) hasWitness() bool {
	return slices.ContainsFunc(c.ordered, func(mem Member) bool { return mem.Witness })
}

// joint reports whether a change of members has begun and not ended.
func (c *configuration) joint() bool { return len(c.voters[1]) > 0 }

// list returns a copy of the members, sorted by replica id.
func (c *configuration) list() []Member {
	return slices.SortedFunc(maps.Values(c.members), func(a, b Member) int { return int(a.Replica) - int(b.Replica) })
}

// dataVoters lists the voters with data, of both halves of a joint
// configuration, in order.
func (c *configuration) dataVoters() []id.Replica {
	var list []id.Replica
	for _, half := range c.voters {
		for _, r := range half {
			if !c.members[r].Witness && !slices.Contains(list, r) {
				list = append(list, r)
			}
		}
	}
	slices.Sort(list)
	return list
}

// dataMembers lists the members with data, learners too, in order.
func (c *configuration) dataMembers() []id.Replica {
	var list []id.Replica
	for _, mem := range c.ordered {
		if !mem.Witness {
			list = append(list, mem.Replica)
		}
	}
	return list
}

// quorum reports whether the voters for which ok holds are a majority of every
// half of the configuration.
func (c *configuration) quorum(ok func(Member) bool) bool {
	for _, half := range c.voters {
		n := 0
		for _, r := range half {
			if ok(c.members[r]) {
				n++
			}
		}
		if len(half) > 0 && n <= len(half)/2 {
			return false
		}
	}
	return true
}

func in(list []id.Replica, r id.Replica) bool { return slices.Contains(list, r) }

// ErrRemovesLeader means that a change would remove the current leader. Transfer leadership first
// (R21).
var ErrRemovesLeader = errors.New("the leader cannot be removed: transfer leadership first")

// changeMembers proposes a change. The binding of replica ids to directories
// travels in the change itself (R29).
func (m *Machine) changeMembers(e ChangeMembers) {
	g := m.groups[e.Group]
	err := m.mayPropose(g)
	if err == nil {
		m.guard(g, func() { err = m.proposeChange(g, e) })
	}
	if err != nil {
		m.out.refuse(e.Ticket, err)
	}
}

// proposeChange appends a membership change to the leader's log and accepts its ticket. Only one
// change may be in progress. A change that is already in effect is accepted at the applied index,
// without a new entry. On an error nothing was proposed, and the caller must refuse the ticket.
func (m *Machine) proposeChange(g *group, e ChangeMembers) error {
	m.drain(g)
	switch {
	case !g.ready():
		return g.notLeader()
	case g.conf.joint() || g.conf.proposed > g.applied:
		return ErrChanging
	case in(e.Change.Remove, g.self):
		return ErrRemovesLeader
	}

	// The mnode repeats a request until it sees the result, so a change that is already in force succeeds.
	if g.satisfies(e.Change) {
		m.out.responses = append(m.out.responses, Accepted{Group: g.id, Ticket: e.Ticket, Index: g.applied, Term: g.term})
		return nil
	}
	expected := slices.Sorted(slices.Values(e.Change.Voters))
	if len(expected) > 0 && !slices.Equal(expected, slices.Sorted(slices.Values(g.conf.voters[0]))) {
		return ErrChanging
	}

	cc := &raftpb.ConfChangeV2{Context: encodeMembers(nil, append(slices.Clone(e.Change.AddLearner), e.Change.AddVoter...))}
	add := func(kind raftpb.ConfChangeType, r id.Replica) {
		cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{Type: kind.Enum(), NodeId: proto.Uint64(uint64(r))})
	}

	for _, mem := range e.Change.AddVoter {
		add(raftpb.ConfChangeAddNode, mem.Replica)
	}
	for _, r := range e.Change.Remove {
		add(raftpb.ConfChangeRemoveNode, r)
	}
	if len(cc.Changes) > 0 { // R22: voter changes use an explicit joint configuration
		cc.Transition = raftpb.ConfChangeTransitionJointExplicit.Enum()
	}
	for _, mem := range e.Change.AddLearner {
		add(raftpb.ConfChangeAddLearnerNode, mem.Replica)
	}

	if err := g.node.ProposeConfChange(cc); err != nil {
		return proposalError(g, err)
	}

	g.lastIndex++
	g.conf.proposed = g.lastIndex
	m.touch(g)
	m.out.responses = append(m.out.responses, Accepted{Group: g.id, Ticket: e.Ticket, Index: g.lastIndex, Term: g.term})
	return nil
}

// satisfies reports whether the configuration already satisfies c. This makes changes idempotent, so
// callers can retry without knowing the outcome.
func (g *group) satisfies(c Change) bool {
	for _, mem := range c.AddVoter {
		if !in(g.conf.voters[0], mem.Replica) {
			return false
		}
	}
	for _, mem := range c.AddLearner {
		if _, ok := g.conf.members[mem.Replica]; !ok {
			return false
		}
	}
	for _, r := range c.Remove {
		if _, ok := g.conf.members[r]; ok {
			return false
		}
	}
	return true
}

// applyConf applies a committed membership change. It skips changes that the group's record already
// includes, because replay after a restart begins at the state machine's checkpoint, which may be
// older.
func (m *Machine) applyConf(g *group, e *raftpb.Entry) {
	index := id.Index(e.GetIndex())
	// The group's record already includes the changes that are replayed after a restart.
	if index <= g.conf.index {
		return
	}

	cc, bound, err := decodeChange(e.GetData())
	if err != nil {
		panic(fmt.Sprintf("membership change at entry %d: %v", index, err))
	}
	g.reconfigure(index, bound, g.node.ApplyConfChange(cc))
	m.write(g, wal.Op{Meta: g.record()})
	m.markWitnessLinks(g)

	if g.leading() {
		for _, r := range g.conf.dataVoters() {
			if _, ok := g.heard[r]; !ok {
				g.heard[r] = m.now // allow a new voter Config.SilentAfter to respond
			}
		}
		had := len(g.feeders) > 0
		m.syncFeeders(g)
		if !had {
			g.engagement = newEngagement(m.conf, m.now)
		}
		if g.engagement.recheck(m.now) {
			m.out.reports = append(m.out.reports, ArbitratorChange{
				Group: g.id, From: ArbitratorIdle, To: ArbitratorReleasing, Index: index,
			})
		}
	}

	m.out.report(g.id, false, "members changed", "index", index,
		"voters", fmt.Sprint(g.conf.voters[0]), "outgoing", fmt.Sprint(g.conf.voters[1]), "learners", fmt.Sprint(g.conf.learners))
}

// reconfigure adopts the configuration created by the entry at index.
func (g *group) reconfigure(index id.Index, bound []Member, cs *raftpb.ConfState) {
	g.conf.index = index
	g.conf.bind(bound)
	for _, r := range g.conf.set(cs) {
		delete(g.heard, r)
		delete(g.progress, r)
		delete(g.election.standIn.partners, r)
	}
}

// decodeChange decodes a membership change entry and the directory bindings that it carries.
func decodeChange(b []byte) (*raftpb.ConfChangeV2, []Member, error) {
	cc := &raftpb.ConfChangeV2{}
	if err := proto.Unmarshal(b, cc); err != nil {
		return nil, nil, fmt.Errorf("decode membership change: %w", err)
	}
	bound, err := decodeMembers(cc.Context)
	return cc, bound, err
}
