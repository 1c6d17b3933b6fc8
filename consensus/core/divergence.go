package core

import (
	"fmt"
	"slices"
	"sort"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file detects that a group has had two leaders at once, as an arbitrator that runs twice
// allows (R53 in docs/internals/quorum.md). Raft assumes that this cannot happen: it would stall,
// mix the two logs, or replace one with a snapshot. The code runs inside Machine.Step.
//
// Each replica stores the terms of its committed entries, and the leaders that it has seen
// (group.terms). A leader attaches the terms of its whole log to its appends and snapshot offers,
// until the recipient has acknowledged one.
//
// Invariant: a replica accepts neither entries nor a snapshot from a leader before it has compared
// the two histories in that leader's term.

// A DivergedError is the fault of all groups of a host that has found a conflict with a leader.
type DivergedError struct {
	Group    id.Group
	Leader   id.UUID
	Conflict string
}

// Error names the group and the conflict.
func (e *DivergedError) Error() string {
	return fmt.Sprintf("in vgroup %d, %s", e.Group, e.Conflict)
}

// addTerms adds the terms of the entries in [from, to] to h, as far as they are not compacted. Its
// result is that of History.Add. A read error panics, as it does in the Raft library.
func (l *groupLog) addTerms(h *terms.History, from, to id.Index) (changed bool) {
	termAt := func(i id.Index) id.Term {
		t, err := l.term(i)
		if err != nil {
			panic(err)
		}
		return t
	}

	for from = max(from, l.start.Index); from <= to; {
		s := terms.Span{Term: termAt(from), First: from, Last: to}
		if termAt(to) != s.Term {
			s.Last = from + id.Index(sort.Search(int(to-from), func(n int) bool { return termAt(from+id.Index(n)+1) != s.Term }))
		}
		changed = h.Add(s) || changed
		from = s.Last + 1
	}
	return changed
}

// recordCommitted adds the committed entries in [from, to] to g.terms. The end of the newest term
// needs no write, because a restart recovers it from the commit index.
func (m *Machine) recordCommitted(g *group, from, to id.Index) {
	if g.log.addTerms(&g.terms, from, to) {
		g.writes.record = true
		m.writeLazily(g)
	}
}

// recordLeader adds the current leader to g.terms. It is written with that leader's first entries.
func (m *Machine) recordLeader(g *group) {
	if g.leader != 0 && g.terms.Add(terms.Span{Term: g.term, Leader: g.leader}) {
		g.writes.record = true
		m.writeLazily(g)
	}
}

// takeUnsavedRecord returns the group's record if it must be written, and otherwise nil.
func (g *group) takeUnsavedRecord() []byte {
	if !g.writes.record {
		return nil
	}
	g.writes.record = false
	return g.record()
}

// saveCommit writes a deferred commit index now if it may rest on the arbitrator. After a crash, it
// is the only evidence that those entries were acknowledged.
func (m *Machine) saveCommit(g *group) {
	if g.writes.hard != nil && g.view().Arbitrator > ArbitratorIdle && len(m.disk.writes) == 0 {
		m.out.mustSync = true
	}
}

func carriesLog(msg *raftpb.Message) bool {
	return msg.GetType() == raftpb.MsgApp || msg.GetType() == raftpb.MsgSnap
}

// attachTerms puts the terms of this leader's log into msg, if the recipient may not have compared
// them yet. It returns false if msg must be dropped, because the leadership has ended since.
func (g *group) attachTerms(msg *raftpb.Message) bool {
	if !carriesLog(msg) || g.match(id.Replica(msg.GetTo())) > 0 {
		return true
	}
	if !g.leading() {
		return false
	}

	msg.Context = g.leaderTerms().Encode()
	return true
}

// leaderTerms returns the terms of a leader's whole log.
func (g *group) leaderTerms() terms.History {
	h, last := slices.Clone(g.terms), g.log.last
	g.log.addTerms(&h, g.log.hard.Commit+1, last.Index)
	if last.Term < g.term { // the library sends the term's first entry before it appends it
		h.Add(terms.Span{Term: g.term, First: last.Index + 1, Last: last.Index + 1})
	}
	return h
}

// sharesLog reports whether the sender of offer is known to have had every entry that this replica may have
// applied. checkTerms only finds no conflict, which is also its result if the histories do not overlap.
func (g *group) sharesLog(offer *raftpb.Message) bool {
	if len(offer.GetContext()) == 0 { // this replica has acknowledged entries of that leader (attachTerms)
		return true
	}
	last := max(g.commit(), g.replayTo)
	term, err := g.log.term(last)
	if err != nil {
		return false
	}
	theirs, err := terms.Decode(offer.GetContext())
	return err == nil && theirs.Reaches(term, last)
}

// checkTerms reports whether msg may be passed to Raft. If msg proves a divergence, it stops all
// groups, because the others may have diverged too.
func (m *Machine) checkTerms(g *group, from id.UUID, msg *raftpb.Message) bool {
	sender := terms.Span{Term: id.Term(msg.GetTerm()), Leader: id.Replica(msg.GetFrom())}
	var conflict error
	switch {
	// A leader of an earlier term may rightly lack committed entries. Raft ignores its messages.
	case carriesLog(msg) && len(msg.GetContext()) > 0 && sender.Term >= g.raftTerm():
		theirs, err := terms.Decode(msg.GetContext())
		if err != nil {
			return false
		}
		m.drain(g) // bring g.terms up to date with the library
		conflict = g.terms.Compare(theirs)
	// Two leaders of one term exchange only heartbeats.
	case msg.GetType() == raftpb.MsgHeartbeat && sender.Leader != g.leader:
		conflict = g.terms.Compare(terms.History{sender})
	}

	if conflict == nil {
		return true
	}
	for _, each := range m.sorted() {
		m.fail(each, &DivergedError{Group: g.id, Leader: from, Conflict: conflict.Error()})
	}
	return false
}
