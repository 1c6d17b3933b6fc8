package core

import (
	"fmt"
	"math"
	"sort"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// retention is how much of its log a replica may let go.
//
// Invariant: an entry stays until the state here survives a power cut without it,
// and until the leader, who knows what the others lack, lets it go or the disk needs the room.
type retention struct {
	checkpoint id.Index // the state survives a power cut up to here; may be ahead of a replay
	allowed    id.Index // the leader lets the log go up to here (KindCompact)
	hold       hold
}

// checkpointed notes that the state machine survives a power cut up to i. It is
// written at once: whoever makes checkpoints waits for it before the next one,
// so that a replay never starts before the checkpoint before the last.
func (m *Machine) checkpointed(g *group, i id.Index) {
	if i <= g.retention.checkpoint {
		return
	}
	if commit := g.commit(); i > commit {
		panic(fmt.Sprintf("checkpoint at entry %d, committed are those up to %d", i, commit))
	}
	g.retention.checkpoint = i
	m.write(g, wal.Op{Checkpoint: i})
	m.compact(g)
}

// compact drops the part of the log that nobody needs: it is in the checkpoint here
// and was handed out, the leader lets it go, and it is not held.
func (m *Machine) compact(g *group) { m.compactTo(g, g.retention.allowed) }

func (m *Machine) compactTo(g *group, allowed id.Index) {
	to := m.unheld(g, m.pinned(g, min(g.retention.checkpoint, g.applied, allowed)))
	if to <= g.log.start.Index {
		return
	}
	g.log.compact(to)
	m.unpinCompacted(g)
	g.writes.compactTo = to
	m.writeLazily(g)
}

// needsRoom reports whether room on the disk comes before those who lack entries.
func (m *Machine) needsRoom() bool { return m.full || m.tight.KeepBytes > 0 }

// shed drops what a tight disk can't keep for others, whether or not this replica leads.
// Whoever lacks it gets a copy.
func (m *Machine) shed(g *group) {
	if m.tight.KeepBytes > 0 {
		m.compactTo(g, m.reader.Spare(g.id, m.tight.KeepBytes))
	}
}

// spare is how far a leader lets its group's log go: what every member with data
// holds, and of the rest what is more than KeepForReplicaBytes.
func (m *Machine) spare(g *group) id.Index {
	to := g.commitSeen
	for _, r := range g.conf.dataMembers() {
		to = min(to, g.match(r))
	}
	spare := m.reader.Spare(g.id, m.conf.KeepForReplicaBytes)
	return m.pinned(g, min(max(to, spare), g.commitSeen, m.awaited(g, spare)))
}

// returning is a member on its way from a copy to the end of the log.
type returning struct {
	lacks id.Index      // entries, at least so far
	since time.Duration // that it came so near
}

// awaits notes that r is offered a copy.
func (g *group) awaits(r id.Replica) {
	if _, known := g.returning[r]; g.leading() && !known {
		g.returning[r] = returning{lacks: math.MaxUint64}
	}
}

// awaited is how far the log may go for those who come back from a copy. More was
// written while it was made than is kept for a replica that is away, which is what
// follows spare; without it they would need another one, and another one after it.
//
// A new leader does not know who reads a copy from the last one, or has one: at
// first it lets nothing go that such a copy may need.
func (m *Machine) awaited(g *group, spare id.Index) id.Index {
	to := g.commitSeen
	for _, r := range g.conf.dataMembers() {
		b, known := g.returning[r]
		match := min(g.match(r), g.commitSeen)
		if match == 0 && !m.needsRoom() && m.now-g.leaderSince < m.conf.ReturnWithin { // not heard of
			to = min(to, g.log.start.Index)
		}
		if !known || match < g.log.start.Index { // a copy that is read here has a pin
			continue
		}
		if lacks := g.commitSeen - match; lacks < b.lacks {
			b = returning{lacks: lacks, since: m.now}
			g.returning[r] = b
		}
		if match >= max(spare, g.commitBefore) || m.needsRoom() || m.now-b.since >= m.conf.ReturnWithin {
			delete(g.returning, r)
			continue
		}
		to = min(to, match)
	}
	return to
}

// hold is the part of its log that a replica keeps for readers outside of the group. Every replica has
// its own, whoever leads.
//
// Invariant (P6): an entry behind after goes only if keeping it would pin more than the budget, if the disk
// needs the room, or if a copy takes the place of the whole log.
type hold struct {
	after       id.Index // zero: nothing is held
	budgetBytes uint64   // zero: there is no bound
}

// unheld is how far the log of g may go, if nobody else needs it up to an entry.
func (m *Machine) unheld(g *group, to id.Index) id.Index {
	h := g.retention.hold
	from := max(h.after, g.log.start.Index)
	if h.after == 0 || to <= from {
		return to
	}
	if m.needsRoom() {
		from = min(to, max(from, m.reader.Spare(g.id, m.tight.KeepBytes)))
	}
	fits := func(n int) bool { return m.reader.Pinned(g.id, from+id.Index(n)) <= h.budgetBytes }
	if h.budgetBytes > 0 && !fits(0) { // the rest stays: some readers may be further than the last one
		from += id.Index(sort.Search(int(to-from), fits))
	}
	if g.log.start.Index <= h.after && h.after < from {
		m.out.report(g.id, false, "the log that is held for pipes is cut: those that lack it will compare rows",
			"held_after", h.after, "budget_bytes", h.budgetBytes, "disk_tight", m.needsRoom())
	}
	return from
}
