package core

import (
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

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
