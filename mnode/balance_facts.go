package mnode

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// BalanceFacts is what a master remembers for balancing. The next one does without, and waits
// longer for it.
type BalanceFacts struct {
	Interval time.Duration // BalanceConfig.Interval
	// Due is what balance.Due has said last. It has named a move of that kind at every look
	// Since then, with all hosts there; zero: nothing is due.
	Due    balance.Move
	Since  time.Time
	looked time.Time
	moved  time.Time            // when a group was last seen to move
	shifts map[id.Group]shifted // of the last restIntervals; made anew at each change
}

// shifted is a Shift that was asked for.
type shifted struct {
	term id.Term
	at   time.Time
}

func (b *BalanceFacts) shift(now time.Time, a Shift) {
	all := map[id.Group]shifted{}
	maps.Copy(all, b.shifts)
	maps.DeleteFunc(all, func(_ id.Group, s shifted) bool { return !b.recent(now, s.at) })
	all[a.Group] = shifted{a.Term, now}
	b.shifts = all
}

// recent reports whether something is to be left alone still. It may have been noted by a clock
// that was far ahead.
func (b *BalanceFacts) recent(now, at time.Time) bool {
	return now.Sub(at).Abs() < restIntervals*b.Interval
}

// unfollowed is when the leader of this report was asked to hand over; zero: it was not.
func (b *BalanceFacts) unfollowed(line GroupReport) time.Time {
	if s := b.shifts[line.Group]; s.term == line.Term {
		return s.at
	}
	return time.Time{}
}

// noticeLoad keeps Balance.Due, looking once a status interval.
func (f *Facts) noticeLoad(now time.Time, v *View) {
	b := &f.Balance
	if v.moving() || f.evacuating(now, v) {
		b.moved = now
	}
	if hosts, _ := f.answering(now, v); len(hosts) < max(v.DataHosts(), balance.LeastHosts) || v.Balance.Round.Number != 0 {
		b.Since = time.Time{}
		return
	}
	if now.Sub(b.looked) < f.Interval {
		return
	}
	move, due := balance.Due(f.survey(now, v, Round{Since: now, Reason: "it is due"}))
	if !due {
		b.Since = time.Time{}
	} else if b.Since.IsZero() || move.Kind > b.Due.Kind {
		b.Since = now
	}
	b.Due, b.looked = move, now
}

// noticeLoad works on a copy of the facts, so that reports do not wait for it.
func (s *Master) noticeLoad(now time.Time, v *View, f *Facts) {
	f.noticeLoad(now, v)
	s.mu.Lock()
	defer s.mu.Unlock()
	f.Balance.shifts = s.mu.facts.Balance.shifts
	s.mu.facts.Balance = f.Balance
}

// survey is the cluster with its leaders, and with what a round has to leave alone.
func (f *Facts) survey(now time.Time, v *View, r Round) balance.Cluster {
	c := f.cluster(v)
	for i := range c.Groups {
		out := &c.Groups[i]
		g, _ := v.Group(out.ID)
		line, leader, _ := f.leader(now, v, g)
		out.Leader, out.LeaderPinned = leader.ID, !r.has(g) || f.Balance.recent(now, f.Balance.unfollowed(line))
		if g.Moves() && !slices.Contains(out.Hosts, out.Leader) {
			out.Leader = out.Hosts[0]
		}
		for _, n := range out.Hosts {
			m, there := g.at(n)
			came := int(m.Replica) > len(g.Founders)
			if !there || v.InTrash(g.ID) || came && (!m.Created.Before(r.Since) || r.Reason != "" && f.Balance.recent(now, m.Created)) {
				out.Pinned = append(out.Pinned, n)
			}
		}
	}
	return c
}

// plan is what is left to do in a round.
func (f *Facts) plan(now time.Time, v *View, r Round) []balance.Move {
	if r.Leaders {
		return balance.PlanLeaders(f.survey(now, v, r))
	}
	return balance.Plan(f.survey(now, v, r))
}
