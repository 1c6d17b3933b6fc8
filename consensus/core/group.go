package core

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// group is one replica of one group. Owned by its Machine.
//
// Each part of it has one owner, which alone writes it and says what may never
// happen there. What the library and the state machine hold is asked for
// everywhere, so those two are embedded, like what only a leader has.
type group struct {
	id     id.Group
	self   id.Replica
	formed bool  // R40
	fault  error // not nil: stopped for good (R5)
	dirty  bool  // to be drained before this Step ends

	raftState
	applying
	leadership
	conf      configuration
	retention retention
	election  election
	inbound   inbound
	reads     reads
	writes    writes
}

// raftState is the Raft library's part of a replica, and what it last said. It
// follows the library, in drain.
//
// Invariant: term never goes back.
type raftState struct {
	node *raft.RawNode
	log  *groupLog

	role        raft.StateType
	term        id.Term
	leader      id.Replica
	leaderSince time.Duration // or since when there is none
	announced   announcement

	commitSeen   id.Index // what the leader said is committed
	commitBefore id.Index // the same, a second ago
}

// applying is what the state machine has, and what is on its way to it.
//
// Invariants: only committed entries are on their way, each once and in order;
// applied never goes back, and never passes what the state machine has confirmed.
type applying struct {
	applied  id.Index // the state machine has everything up to here
	replayTo id.Index // it began with this entry, and perhaps without some before it
	batches  []batch  // handed to it and not finished, oldest first
}

// batch is some committed entries, and what the library hears once they are applied.
type batch struct {
	last id.Index
	msgs []*raftpb.Message
}

// announcement is what the state machine was last told about leadership.
type announcement struct {
	term   id.Term
	who    id.Replica
	leader bool
}

func (g *group) leading() bool { return g.role == raft.StateLeader }

// ready reports whether this leader may take proposals and reads: it has applied
// an entry of its own term, so it holds and has applied everything that was
// ever acknowledged (R39, R46).
func (g *group) ready() bool {
	return g.leading() && g.termStart > 0 && g.applied >= g.termStart
}

// match is the last entry that a member is known to hold durably. This leader is no
// exception: all of its log was durable when it asked for votes (drain), and the library
// counts a later entry of its own once that is synced.
func (g *group) match(r id.Replica) id.Index { return id.Index(g.progress[r].Match) }

// commit is what Raft has committed as far as this replica knows.
func (g *group) commit() id.Index { return id.Index(g.node.BasicStatus().GetCommit()) }

// create makes a replica from the initial record (R40). The log starts after
// index 1 of term 1, which stands for that record.
func (m *Machine) create(spec GroupSpec) {
	if m.groups[spec.Group] != nil {
		m.out.report(spec.Group, true, "group exists already, create refused")
		return
	}
	first := wal.Position{Index: 1, Term: 1}
	cs := &raftpb.ConfState{}
	for _, mem := range spec.Members {
		cs.Voters = append(cs.Voters, uint64(mem.Replica))
	}
	g := &group{id: spec.Group, self: spec.Replica, formed: spec.Formed, conf: newConfiguration(first.Index, spec.Members...)}
	g.conf.set(cs)
	g.applied, g.retention = first.Index, retention{checkpoint: first.Index, allowed: first.Index}
	g.log = &groupLog{
		group: g.id, reader: m.reader, start: first, last: first, durable: 1,
		hard: wal.HardState{Term: 1, Commit: 1}, initial: cs,
	}
	hard := g.log.hard
	m.write(g, wal.Op{Start: &first, Hard: &hard, Meta: g.record(), Checkpoint: 1})
	m.open(g)
}

// attach starts a replica that the log holds.
func (m *Machine) attach(e Attach) {
	gid := e.Group
	if m.groups[gid] != nil {
		return
	}
	states := m.reader.Groups()
	at, ok := slices.BinarySearchFunc(states, gid, func(s wal.GroupState, g id.Group) int { return int(s.Group) - int(g) })
	if !ok {
		m.out.report(gid, true, "group is not in the log, attach refused")
		return
	}
	s := states[at]
	rec, err := decodeRecord(s.Meta)
	g := &group{id: gid, self: rec.self, formed: rec.formed, conf: rec.conf}
	if err != nil {
		m.add(g)
		m.fail(g, fmt.Errorf("read the record of group %d: %w", gid, err))
		return
	}
	g.retention = retention{checkpoint: max(s.Checkpoint, s.Start.Index), allowed: s.Start.Index, hold: hold{after: e.Retained}}
	g.applying = applying{applied: g.retention.checkpoint, replayTo: e.Applied}
	// The commit index is written lazily: what the state machine holds, and what
	// changed the configuration, was committed (R4). And it is written before the
	// entries that it came with, which a death in the middle may have cut off.
	s.Hard.Commit = max(min(s.Hard.Commit, s.Last.Index), g.retention.checkpoint, e.Applied, g.conf.index)
	g.log = &groupLog{
		group: gid, reader: m.reader, start: s.Start, last: s.Last, durable: s.Last.Index,
		hard: s.Hard, initial: g.conf.state,
	}
	if s.Hard.Commit > s.Last.Index {
		m.add(g)
		m.fail(g, fmt.Errorf("the log ends at entry %d, before committed entry %d", s.Last.Index, s.Hard.Commit))
		return
	}
	m.open(g)
}

// open starts the Raft node of a group whose log and members are known.
func (m *Machine) open(g *group) {
	m.add(g)
	g.leaderSince = m.now
	g.log.image = g.snapshotMetadata
	m.guard(g, func() {
		node, err := raft.NewRawNode(m.raftConfig(g))
		if err != nil {
			m.fail(g, fmt.Errorf("start raft: %w", err))
			return
		}
		g.node, g.term, g.election.previous.heardAt = node, g.log.hard.Term, m.now
		m.touch(g)
		m.noteWitnesses(g)
		g.campaignAlone()
	})
}

// maxInflightBytes is how much of a group may be on its way to a replica. That
// keeps a wire of 10 Gbit/s busy for as long as a disk takes to sync; what is
// more only waits, and all that two hosts have to say and to sync behind it.
const maxInflightBytes = 4 << 20

// raftConfig is R1.
func (m *Machine) raftConfig(g *group) *raft.Config {
	return &raft.Config{
		ID: uint64(g.self), Storage: g.log, Applied: uint64(g.applied),
		ElectionTick: m.conf.ElectionTick, HeartbeatTick: 1,
		PreVote: true, CheckQuorum: true, ReadOnlyOption: raft.ReadOnlySafe, // R2
		AsyncStorageWrites: true, DisableProposalForwarding: true, StepDownOnRemoval: true,
		MaxInflightMsgs: 256, MaxInflightBytes: maxInflightBytes, MaxSizePerMsg: 512 << 10,
		MaxCommittedSizePerReady: 8 << 20, MaxUncommittedEntriesSize: m.conf.MaxUncommittedBytes,
		Logger: panicLogger{},
	}
}

// form lets a replica take part: the mnode has recorded that every member
// confirmed its creation (R40).
func (m *Machine) form(g *group) {
	if g.formed {
		return
	}
	g.formed = true
	m.write(g, wal.Op{Meta: g.record()})
	m.campaignBesideMnode(g)
}

// drop ends a replica and forgets its log, also that of a group which was never
// attached: a host that died while it dropped one goes on with it at its next
// start.
func (m *Machine) drop(gid id.Group) {
	g := m.groups[gid]
	if g == nil {
		m.out.ops = append(m.out.ops, wal.Op{Group: gid, Drop: true})
		m.out.mustSync = true
		return
	}
	m.release(g)
	m.unpinAll(g)
	m.refuseAll(g, ErrStopped)
	m.write(g, wal.Op{Drop: true})
	m.remove(gid)
}
