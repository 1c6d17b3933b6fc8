package core

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file handles the Propose and Read events inside Step. Only a leader that has applied an
// entry of its own term serves them (group.ready). A proposal is accepted or refused immediately,
// and the shell waits for its entry to be applied. A read waits here until a heartbeat round
// confirms the leadership. Rules such as R39 are in docs/internals/quorum.md.
//
// The shell (package consensus) identifies each request by a ticket, and every ticket gets exactly
// one response in m.out, unless the shell cancels it first (forget).
//
// The Machine owns all the state. guard makes a panic stop only one group,
// and stores the reason in g.fault. drain collects a group's Raft output now, and touch has it
// collected before Step returns.

// ErrDiskFull means that this host's WAL has no disk space. Nothing was proposed.
var ErrDiskFull = errors.New("no disk space for the WAL: free space on the disk of dataDir, but delete nothing in dataDir itself")

// propose passes all entries of e to the Raft library in one message, so that they are sent and
// synced together.
func (m *Machine) propose(e Propose) {
	g := m.groups[e.Group]
	err := m.mayPropose(g)
	if err == nil {
		m.guard(g, func() { err = m.proposeTo(g, e) })
		if err == nil && g.fault != nil {
			err = fmt.Errorf("%w: %w", ErrStopped, g.fault)
		}
	}
	if err != nil {
		for _, t := range e.Tickets {
			m.out.refuse(t, err)
		}
	}
}

// mayPropose returns the reason why g, which may be nil, cannot accept a proposal now.
func (m *Machine) mayPropose(g *group) error {
	switch {
	case g == nil:
		return ErrNoGroup
	case g.fault != nil:
		return fmt.Errorf("%w: %w", ErrStopped, g.fault)
	case !g.ready():
		return g.notLeader()
	case m.stopping:
		return ErrStopped
	case m.full:
		return ErrDiskFull
	case m.uncommitted >= m.conf.MaxHostUncommittedBytes:
		return ErrBusy
	}
	return nil
}

// notLeader returns a NotLeaderError that names the leader, if it is known and is another replica.
func (g *group) notLeader() error {
	if g.leader == g.self {
		return &NotLeaderError{Group: g.id}
	}
	return &NotLeaderError{Group: g.id, Leader: g.conf.members[g.leader].UUID}
}

// proposeTo appends the entries of e to the leader's log, counts their bytes as uncommitted, and
// accepts each ticket with the index of its entry. On an error it appends none of them.
func (m *Machine) proposeTo(g *group, e Propose) error {
	m.drain(g) // bring lastIndex up to date with the library
	if !g.ready() || e.Term != 0 && e.Term != g.term {
		return g.notLeader()
	}
	hasData := slices.ContainsFunc(e.Data, func(data []byte) bool { return len(data) > 0 })
	if hasData && m.lacksCopy(g) {
		return ErrOneCopy
	}

	entries := make([]*raftpb.Entry, len(e.Data))
	var bytes uint64
	for i, data := range e.Data {
		entries[i] = &raftpb.Entry{Data: data}
		bytes += uint64(len(data))
	}
	if err := g.step(raftpb.MsgProp, entries); err != nil {
		return proposalError(g, err)
	}
	m.touch(g)

	first := g.lastIndex + 1
	g.lastIndex += id.Index(len(entries))
	g.proposed = append(g.proposed, proposedBytes{last: g.lastIndex, bytes: bytes})
	m.uncommitted += bytes
	g.newBytes += bytes

	for i, t := range e.Tickets {
		m.out.responses = append(m.out.responses, Accepted{
			Group: g.id, Ticket: t, Index: first + id.Index(i), Term: g.term,
		})
	}
	return nil
}

// step passes a local message with the given entries to the Raft library.
func (g *group) step(kind raftpb.MessageType, entries []*raftpb.Entry) error {
	self := uint64(g.self)
	return g.node.Step(&raftpb.Message{Type: kind.Enum(), From: &self, Entries: entries})
}

// proposalError translates a proposal error of the Raft library, which drops proposals during a
// leader transfer and when too many bytes are uncommitted.
func proposalError(g *group, err error) error {
	switch {
	case !errors.Is(err, raft.ErrProposalDropped):
		return err
	case g.node.BasicStatus().LeadTransferee != 0:
		return &NotLeaderError{Group: g.id}
	}
	return ErrBusy
}

// refuseAll fails with err every pending read of g, and every request that waits for its committed
// entries to have enough copies (ConfirmCopies).
func (m *Machine) refuseAll(g *group, err error) {
	for _, t := range g.reads.take() {
		m.out.refuse(t, err)
	}
	for _, w := range g.copyWaiters {
		m.out.refuse(w.ticket, err)
	}
	g.copyWaiters = nil
}

// reads holds a leader's pending linearizable reads. One heartbeat round runs at a time and serves
// all reads that arrived before it started.
type reads struct {
	waiting  []uint64 // tickets for the next round
	inflight []uint64 // tickets of the round under way
	round    uint64   // its number, the context of ReadIndex
}

// take empties r and returns its tickets.
func (r *reads) take() []uint64 {
	all := append(r.inflight, r.waiting...)
	r.inflight, r.waiting = nil, nil
	return all
}

// read queues a read for the next heartbeat round, or refuses it.
func (m *Machine) read(e Read) {
	g := m.groups[e.Group]
	switch {
	case g == nil:
		m.out.refuse(e.Ticket, ErrNoGroup)
	case g.fault != nil:
		m.out.refuse(e.Ticket, fmt.Errorf("%w: %w", ErrStopped, g.fault))
	case !g.leading():
		m.out.refuse(e.Ticket, g.notLeader())
	default:
		g.reads.waiting = append(g.reads.waiting, e.Ticket)
		m.touch(g)
	}
}

// startReads starts a heartbeat round that confirms leadership for the waiting reads. It does
// nothing until this leader has applied an entry of its own term, because in a single-voter group
// the library responds immediately, before its commit index is current (R39).
func (m *Machine) startReads(g *group) {
	if len(g.reads.waiting) == 0 || len(g.reads.inflight) > 0 || !g.ready() {
		return
	}
	g.reads.inflight, g.reads.waiting = g.reads.waiting, nil
	g.reads.round++
	g.node.ReadIndex(binary.LittleEndian.AppendUint64(nil, g.reads.round))
}

// readsConfirmed emits ReadReady for the round that the library has confirmed.
func (m *Machine) readsConfirmed(g *group, states []raft.ReadState) {
	for _, s := range states {
		if len(s.RequestCtx) != 8 || binary.LittleEndian.Uint64(s.RequestCtx) != g.reads.round {
			continue // of an earlier leadership
		}
		for _, t := range g.reads.inflight {
			m.out.responses = append(m.out.responses, ReadReady{Group: g.id, Ticket: t, Index: id.Index(s.Index)})
		}
		g.reads.inflight = nil
		if len(g.reads.waiting) > 0 {
			m.startReads(g)
		}
	}
}

// forget cancels the read or enrolment with the given ticket.
func (m *Machine) forget(ticket uint64) {
	for _, g := range m.sorted() {
		g.reads.waiting = without(g.reads.waiting, ticket)
		g.reads.inflight = without(g.reads.inflight, ticket)
	}
	for i := range m.enrolments {
		if m.enrolments[i].Ticket == ticket {
			m.enrolments = append(m.enrolments[:i], m.enrolments[i+1:]...)
			return
		}
	}
}

func without(list []uint64, x uint64) []uint64 {
	for i, v := range list {
		if v == x {
			return append(list[:i:i], list[i+1:]...)
		}
	}
	return list
}
