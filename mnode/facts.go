package mnode

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Heard is a report and when it came.
type Heard struct {
	Report Report
	At     time.Time
	// Hearsay came from the former master with its age: good enough to show,
	// not to act on.
	Hearsay bool
	// Unready says why the host does not count as ready although it reports.
	Unready
}

// Facts is what a master knows that is not replicated.
type Facts struct {
	NumOfMnodes int
	Interval    time.Duration // of status reports
	// OfflineThreshold is how long a dnode may be away before it is removed;
	// zero: for ever.
	OfflineThreshold time.Duration
	Began            time.Time // of this leadership
	Hosts            map[id.Host]Heard
	// RefusedJoins is when a dropped dnode last reported from the end point of a dnode
	// that has not joined yet.
	RefusedJoins map[id.Host]time.Time
	// Asked holds who answers at end points that are no arbitrator's yet.
	Asked map[string]Answered
	// Known is since when this master has known of a dnode's directory.
	Known map[id.UUID]time.Time
	// Changing is when this master last asked for a change of a group's members.
	Changing map[id.Group]time.Time
	// Transferred is when it last asked for a group to be handed over.
	Transferred map[id.Group]time.Time
	// Linked holds former arbitrators, and directories of dnodes that are to be
	// restored, that are connected all the same.
	Linked map[id.UUID]bool
	// Arbitrator is the last answer of the one in force: it says nothing about another.
	Arbitrator Answered
	// Enrolled and Retired hold what the arbitrator has confirmed to this
	// master. Another master asks again: asking twice is harmless.
	Enrolled map[Enrolment]bool
	Retired  map[Enrolment]bool
	// NoRoom holds what it had no room for when it was asked last.
	NoRoom map[Enrolment]bool
	// Defined holds what vgroups have done of definitions, with their refusal if
	// they did not. Another master asks again: each number is carried out once.
	Defined map[Step]*Error
	Balance BalanceFacts
}

// notice updates Known, and deletes the facts about groups, dnodes and definitions that
// no longer exist. It replaces Known, because snapshots of the facts share that map.
func (f *Facts) notice(now time.Time, v *View) {
	for _, records := range []map[Enrolment]bool{f.Enrolled, f.Retired, f.NoRoom} {
		maps.DeleteFunc(records, func(e Enrolment, _ bool) bool { return v.group(e.Group) == nil })
	}
	maps.DeleteFunc(f.Changing, func(n id.Group, _ time.Time) bool { return v.group(n) == nil })
	maps.DeleteFunc(f.Transferred, func(n id.Group, _ time.Time) bool { return v.group(n) == nil })
	gone := func(n id.Host) bool { d, ok := v.Dnode(n); return !ok || d.Dropped }
	maps.DeleteFunc(f.Hosts, func(n id.Host, _ Heard) bool { return gone(n) })
	maps.DeleteFunc(f.RefusedJoins, func(n id.Host, _ time.Time) bool { return gone(n) })
	known := make(map[id.UUID]time.Time, len(v.Dnodes))
	for _, d := range v.Live() {
		if at, ok := f.Known[d.UUID]; ok {
			known[d.UUID] = at
		} else if !d.UUID.IsZero() {
			known[d.UUID] = now
		}
	}
	f.Known = known
	unfinished := func(s Step) bool { is, _ := v.definition(s.Number); return is }
	maps.DeleteFunc(f.Defined, func(s Step, _ *Error) bool { return !unfinished(s) })
}

// silent is for how long this master has waited for a word of a dnode.
func (f *Facts) silent(now time.Time, d Dnode) time.Duration {
	last := now
	if at, ok := f.Known[d.UUID]; ok {
		last = at
	}
	if h, ok := f.Hosts[d.ID]; ok && !h.Hearsay && h.Report.UUID == d.UUID && h.At.After(last) {
		last = h.At
	}
	return now.Sub(last)
}

// quietIntervals is how many status intervals a host may miss and still count
// as ready.
const quietIntervals = 3

// Fresh returns the report of a host that has told this master lately.
func (f *Facts) Fresh(now time.Time, n id.Host) (*Report, bool) {
	h, ok := f.Hosts[n]
	if !ok || h.Hearsay || now.Sub(h.At) > quietIntervals*f.Interval {
		return nil, false
	}
	return &h.Report, true
}

// stillAt returns the member that an end point is recorded for, if it has said
// lately that it is there.
func (f *Facts) stillAt(now time.Time, v *View, endPoint string) (Dnode, bool) {
	d, taken := v.DnodeAt(endPoint)
	if !taken {
		return Dnode{}, false
	}
	r, ok := f.Fresh(now, d.ID)
	return d, ok && r.UUID == d.UUID && r.EndPoint == endPoint
}

// usable reports whether a host may be given something new.
func (f *Facts) usable(now time.Time, d Dnode) bool {
	r, ok := f.Fresh(now, d.ID)
	return ok && !d.Dropped && !d.Dropping && r.UUID == d.UUID && f.Hosts[d.ID].Reason == ""
}

// answering returns the hosts that may be given something new. It is not known yet
// who they are while one has not reported to this master, and may still do.
func (f *Facts) answering(now time.Time, v *View) (hosts []id.Host, known bool) {
	known = true
	for _, d := range v.Live() {
		_, reports := f.Fresh(now, d.ID)
		switch {
		case d.Dropping || d.UUID.IsZero():
		case f.usable(now, d):
			hosts = append(hosts, d.ID)
		case !reports && f.silent(now, d) <= quietIntervals*f.Interval:
			known = false
		}
	}
	return hosts, known
}

// leader returns the freshest claim to lead a group, with the host that makes it.
func (f *Facts) leader(now time.Time, v *View, g Group) (GroupReport, Dnode, bool) {
	var best GroupReport
	var host Dnode
	for _, m := range g.Members {
		r, ok := f.Fresh(now, m.Dnode)
		if m.Witness || !ok || r.UUID != m.UUID {
			continue
		}
		if line, has := r.Group(g.ID); has && line.Role == consensus.RoleMaster && line.Term > best.Term {
			best = line
			host, _ = v.Dnode(m.Dnode)
		}
	}
	return best, host, best.Term > 0
}

// unheard reports whether the arbitrator, which was needed since some time, has not
// answered for longer than a host may be silent.
func (f *Facts) unheard(now time.Time, v *View, needed time.Time) bool {
	last := needed
	for _, at := range []time.Time{f.Began, v.Arbitrator.Since} {
		if at.After(last) {
			last = at
		}
	}
	if f.Arbitrator.EndPoint == v.Arbitrator.EndPoint && f.Arbitrator.At.After(last) {
		last = f.Arbitrator.At
	}
	return now.Sub(last) > quietIntervals*f.Interval
}

// Answered is an arbitrator's directory that has answered, where and when.
type Answered struct {
	EndPoint string
	UUID     id.UUID
	At       time.Time
}

// settingArbitrator is the key of Report.Settings that names the arbitrator.
const settingArbitrator = "arbitrator"

// configured returns the arbitrator that the configuration of every host names,
// if all of them say so and say the same.
func (f *Facts) configured(now time.Time, v *View) (endPoint string, agreed bool) {
	for _, d := range v.Live() {
		if d.UUID.IsZero() {
			continue
		}
		r, ok := f.Fresh(now, d.ID)
		if !ok || agreed && r.Settings[settingArbitrator] != endPoint {
			return "", false
		}
		endPoint, agreed = r.Settings[settingArbitrator], true
	}
	return endPoint, agreed
}

// Enrolment names a record that the arbitrator keeps, or must forget.
type Enrolment struct {
	Group   id.Group
	Replica id.Replica
	Witness id.UUID
}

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
