package mnode

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A dnode that is dropped while it is well is emptied as gently as one is balanced. Where a copy
// is missing, or a host is silent, nothing waits.

const awaitsItsTurn = "vgroups leave a dnode that is well one at a time, with a pause after each"

// unhurried reports whether a vgroup that is to have t replicas has them all, and needs another
// only because a dnode is dropped.
func (p *planner) unhurried(g Group, t int) bool {
	lacking := func(m Member) bool { return m.Joining || p.v.gone(m) || !p.answers(m) }
	return p.v.evacuates(g) && len(g.Data()) >= t && !slices.ContainsFunc(g.Data(), lacking)
}

// takeTurn reports whether an unhurried vgroup may begin now. Only the first that asks may.
func (p *planner) takeTurn() bool {
	first := !p.turnTaken
	p.turnTaken = true
	return first && !p.f.evacuating(p.now, p.v) && !p.f.Balance.pauses(p.now)
}

// pauses reports whether the last move was too recent for another.
func (b *BalanceFacts) pauses(now time.Time) bool { return now.Sub(b.moved) < b.Interval/pausePart }

// evacuates reports whether a vgroup has a replica on a dnode that is dropped.
func (v *View) evacuates(g Group) bool {
	return g.ID != id.Mnode && g.State != Dropping && slices.ContainsFunc(g.Data(), func(m Member) bool {
		d, _ := v.Dnode(m.Dnode)
		return d.Dropping
	})
}

// evacuating reports whether such a replica is being replaced.
func (f *Facts) evacuating(now time.Time, v *View) bool {
	return slices.ContainsFunc(v.Groups, func(g Group) bool {
		if !slices.ContainsFunc(g.Members, func(m Member) bool { return m.Joining && !m.Witness }) || !v.evacuates(g) {
			return false
		}
		_, _, led := f.leader(now, v, g)
		return led
	})
}
