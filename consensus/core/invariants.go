package core

import (
	"cmp"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file lists the invariants that hold between two Steps of a Machine. The comment of each type
// gives the reasons. Invariants that involve several hosts or the disk, such as I1 to I10, are
// checked by test/sim.

// CheckInvariants returns an error for the first invariant that m violates. Only tests and simulators
// call it, after a Step. It changes nothing and does not read the WAL.
func (m *Machine) CheckInvariants() error {
	var proposed uint64
	for _, gid := range m.order {
		g := m.groups[gid]
		if g.fault != nil {
			continue // a panic may have interrupted any change (R5)
		}
		if err := cmp.Or(g.checkRaftState(), g.checkLog(), g.checkApplying(), g.checkMembers(), g.checkLeadership()); err != nil {
			return fmt.Errorf("group %d: %w", gid, err)
		}
		for _, p := range g.proposed {
			proposed += p.bytes
		}
	}

	if proposed != m.uncommitted {
		return fmt.Errorf("the host counts %d uncommitted bytes, but its groups have %d", m.uncommitted, proposed)
	}
	return m.checkFeeds()
}

// checkRaftState checks that term is that of the Raft library, which never decreases, and that only a
// formed replica campaigns.
func (g *group) checkRaftState() error {
	switch {
	case g.term != g.raftTerm():
		return fmt.Errorf("term is %d, but the Raft library is in term %d", g.term, g.raftTerm())
	case !g.formed && g.role != raft.StateFollower:
		return fmt.Errorf("the replica is in %v before it is formed", g.role)
	}
	return nil
}

// checkLog checks that each entry is in memory until it is durable, and in the log until a checkpoint covers it.
func (g *group) checkLog() error {
	l := g.log
	switch {
	case l.start.Index > g.retention.checkpoint:
		return fmt.Errorf("the log is compacted up to %d, beyond checkpoint %d", l.start.Index, g.retention.checkpoint)
	case l.durable > l.last.Index:
		return fmt.Errorf("entry %d is durable, but the log ends at %d", l.durable, l.last.Index)
	case l.durable < l.last.Index && len(l.unsynced) == 0:
		return fmt.Errorf("no Write will make the entries after %d durable", l.durable)
	case l.oldest() > max(l.durable, l.start.Index)+1:
		return fmt.Errorf("entry %d is neither in memory nor durable", l.oldest()-1)
	case len(l.recent) == 0:
		return nil
	}

	// oldest derives from the length of recent, so a gap shows at one of the ends.
	first, last := id.Index(l.recent[0].GetIndex()), id.Index(l.recent[len(l.recent)-1].GetIndex())
	if first <= l.start.Index || first != l.oldest() || last != l.last.Index {
		return fmt.Errorf("memory has %d entries, %d to %d, of (%d, %d]", len(l.recent), first, last, l.start.Index, l.last.Index)
	}
	return nil
}

// checkApplying checks that the state machine receives only committed entries, each once and in order.
func (g *group) checkApplying() error {
	passed := g.applied
	for _, b := range g.batches {
		if b.last <= passed {
			return fmt.Errorf("the state machine received entry %d after entry %d", b.last, passed)
		}
		passed = b.last
	}

	if passed > g.commit() {
		return fmt.Errorf("the state machine received entry %d, beyond commit index %d", passed, g.commit())
	}
	return nil
}

// checkMembers checks that the configuration is committed, and binds each member to a directory (R29).
func (g *group) checkMembers() error {
	c := &g.conf
	if c.index > g.commit() {
		return fmt.Errorf("the members are those of entry %d, beyond commit index %d", c.index, g.commit())
	}

	for _, replicas := range [...][]id.Replica{c.voters[0], c.voters[1], c.learners} {
		for _, r := range replicas {
			if c.members[r].UUID.IsZero() {
				return fmt.Errorf("replica %d is bound to no directory", r)
			}
		}
	}
	return nil
}

// checkLeadership checks that only a leader has leader state, and that this state is within its bounds.
func (g *group) checkLeadership() error {
	switch {
	case !g.leading() && (g.termStart != 0 || len(g.feeders) > 0):
		return errors.New("leader state has outlived its term")
	case g.termStart > g.lastIndex:
		return fmt.Errorf("the term starts at entry %d, beyond last entry %d", g.termStart, g.lastIndex)
	case len(g.backlog) > maxBacklog:
		return fmt.Errorf("the backlog has %d ranges", len(g.backlog))
	}

	// sent is only an upper bound. For an arbitrator that joins during the term it starts at lastIndex, which
	// may not be durable yet. checkFeeds checks what is really sent.
	for _, f := range g.feeders {
		if f.match > min(f.sent, g.log.durable) {
			return fmt.Errorf("arbitrator %d has entry %d, of %d sent and %d durable", f.to.Replica, f.match, f.sent, g.log.durable)
		}
	}
	return nil
}

// checkFeeds checks that the last Step has sent the arbitrator only positions that are durable here (R10).
func (m *Machine) checkFeeds() error {
	for _, e := range m.list {
		send, _ := e.(Send)
		for i := range send.Messages {
			feed, g := send.Messages[i].Feed, m.groups[send.Messages[i].Group]
			if feed == nil || g == nil || g.term != feed.Term {
				continue // a later leader may have truncated the log in the same Step
			}
			if feed.Last > g.log.durable {
				return fmt.Errorf("group %d: a feed ends at entry %d, but only %d are durable", g.id, feed.Last, g.log.durable)
			}
		}
	}
	return nil
}
