package mnode

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds the master's observations of the cluster, and the queries that Plan makes on
// them: which hosts are alive, which host leads a group, and whether balancing is due. Master.mu
// guards the master's Facts, which are reset in each term. The methods of Facts take no lock: they
// run under Master.mu, or on a copy from Master.Facts.

// ReceivedReport is a report with its arrival time.
type ReceivedReport struct {
	Report Report
	At     time.Time
	// Relayed is set if the report was received by a previous master. It may be displayed, but
	// does not show that the host is alive.
	Relayed bool
	// Unready is the reason the host is not ready although it reports.
	Unready
}

// Facts is the master's unreplicated state. With the View, it is the input to Plan.
type Facts struct {
	NumOfMnodes int
	Interval    time.Duration // status report interval
	// OfflineThreshold is how long a dnode may be offline before it is removed. Zero disables
	// removal.
	OfflineThreshold time.Duration
	Began            time.Time // when this host became master
	Hosts            map[id.Host]ReceivedReport
	// RefusedJoins is when a dropped dnode last reported from the end point of a dnode
	// that has not joined yet.
	RefusedJoins map[id.Host]time.Time
	// Probed holds the responses of prospective arbitrators, by end point.
	Probed map[string]ArbitratorResponse
	// Known is when this master first saw each dnode's directory in the View.
	Known map[id.UUID]time.Time
	// Changing is when this master last requested a membership change of each group.
	Changing map[id.Group]time.Time
	// Transferred is when this master last requested a leader transfer of each group.
	Transferred map[id.Group]time.Time
	// Linked holds the connection state of former arbitrators and of the old directories of
	// dnodes that are being restored.
	Linked map[id.UUID]bool
	// Arbitrator is the last response of the arbitrator. It is valid only for its EndPoint.
	Arbitrator ArbitratorResponse
	// Enrolled and Retired hold the requests that the arbitrator has confirmed to this master.
	// They are idempotent, so a new master repeats them.
	Enrolled map[Enrollment]bool
	Retired  map[Enrollment]bool
	// ArbitratorFull marks the enrollments that last failed because the arbitrator was full.
	ArbitratorFull map[Enrollment]bool
	// Defined holds the completed steps of definitions, with an error if the vgroup rejected
	// one. A new master repeats them; a vgroup applies each number only once.
	Defined map[DefinitionStep]*Error
	Balance BalanceFacts
}

// prune updates Known, and deletes the facts about groups, dnodes and definitions that
// no longer exist. It replaces Known, because snapshots of the facts share that map.
func (f *Facts) prune(now time.Time, v *View) {
	removed := func(n id.Group) bool { _, ok := v.Group(n); return !ok }
	for _, records := range []map[Enrollment]bool{f.Enrolled, f.Retired, f.ArbitratorFull} {
		maps.DeleteFunc(records, func(e Enrollment, _ bool) bool { return removed(e.Group) })
	}
	maps.DeleteFunc(f.Changing, func(n id.Group, _ time.Time) bool { return removed(n) })
	maps.DeleteFunc(f.Transferred, func(n id.Group, _ time.Time) bool { return removed(n) })
	gone := func(n id.Host) bool { d, ok := v.Dnode(n); return !ok || d.Dropped }
	maps.DeleteFunc(f.Hosts, func(n id.Host, _ ReceivedReport) bool { return gone(n) })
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
	unfinished := func(s DefinitionStep) bool { is, _ := v.definitionState(s.Number); return is }
	maps.DeleteFunc(f.Defined, func(s DefinitionStep, _ *Error) bool { return !unfinished(s) })
}

// silenceOf returns how long this master has gone without a report from d.
func (f *Facts) silenceOf(now time.Time, d Dnode) time.Duration {
	last := now
	if at, ok := f.Known[d.UUID]; ok {
		last = at
	}
	if h, ok := f.Hosts[d.ID]; ok && !h.Relayed && h.Report.UUID == d.UUID && h.At.After(last) {
		last = h.At
	}
	return now.Sub(last)
}

// maxMissedReports is the number of status intervals that a host may miss and still count as ready.
const maxMissedReports = 3

// Fresh returns the report of dnode n if this master received it within the last maxMissedReports
// status intervals.
func (f *Facts) Fresh(now time.Time, n id.Host) (*Report, bool) {
	h, ok := f.Hosts[n]
	if !ok || h.Relayed || now.Sub(h.At) > maxMissedReports*f.Interval {
		return nil, false
	}
	return &h.Report, true
}

// confirmedAt returns the dnode recorded at endPoint, and whether a fresh report confirms that address.
func (f *Facts) confirmedAt(now time.Time, v *View, endPoint string) (Dnode, bool) {
	d, taken := v.DnodeAt(endPoint)
	if !taken {
		return Dnode{}, false
	}
	r, ok := f.Fresh(now, d.ID)
	return d, ok && r.UUID == d.UUID && r.EndPoint == endPoint
}

// usable reports whether d is ready to receive new replicas.
func (f *Facts) usable(now time.Time, d Dnode) bool {
	r, ok := f.Fresh(now, d.ID)
	return ok && !d.Dropped && !d.Dropping && r.UUID == d.UUID && f.Hosts[d.ID].Reason == ""
}

// availableHosts returns the hosts that are ready to receive new replicas. known is false while
// the list may be incomplete, because a host's report is missing but not yet overdue.
func (f *Facts) availableHosts(now time.Time, v *View) (hosts []id.Host, known bool) {
	known = true
	for _, d := range v.Live() {
		_, reports := f.Fresh(now, d.ID)
		switch {
		case d.Dropping || d.UUID.IsZero():
		case f.usable(now, d):
			hosts = append(hosts, d.ID)
		case !reports && f.silenceOf(now, d) <= maxMissedReports*f.Interval:
			known = false
		}
	}
	return hosts, known
}

// leader returns the status and the dnode of the replica that reports leading g in the highest
// term. It returns false if no fresh report claims leadership.
func (f *Facts) leader(now time.Time, v *View, g Group) (GroupReport, Dnode, bool) {
	var best GroupReport
	var host Dnode
	for _, m := range g.Members {
		r, ok := f.Fresh(now, m.Dnode)
		if m.Witness || !ok || r.UUID != m.UUID {
			continue
		}
		if report, has := r.Group(g.ID); has && report.Role == consensus.RoleMaster && report.Term > best.Term {
			best = report
			host, _ = v.Dnode(m.Dnode)
		}
	}
	return best, host, best.Term > 0
}

// arbitratorSilent reports whether the arbitrator has not responded for more than maxMissedReports
// status intervals, counting from needed at the earliest.
func (f *Facts) arbitratorSilent(now time.Time, v *View, needed time.Time) bool {
	last := f.Began
	for _, at := range []time.Time{needed, v.Arbitrator.Since} {
		if at.After(last) && at.Sub(now) < f.Interval { // a later time is from a master whose clock was ahead
			last = at
		}
	}
	if f.Arbitrator.EndPoint == v.Arbitrator.EndPoint && f.Arbitrator.At.After(last) {
		last = f.Arbitrator.At
	}
	return now.Sub(last) > maxMissedReports*f.Interval
}

// ArbitratorResponse records a response from an arbitrator.
type ArbitratorResponse struct {
	EndPoint string
	UUID     id.UUID
	At       time.Time
}

// settingArbitrator is the key of Report.Settings that names the arbitrator.
const settingArbitrator = "arbitrator"

// configuredArbitrator returns the arbitrator setting of the hosts. agreed is true only if every joined host
// has a fresh report and all settings are equal.
func (f *Facts) configuredArbitrator(now time.Time, v *View) (endPoint string, agreed bool) {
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

// An Enrollment identifies the arbitrator's record of one witness.
type Enrollment struct {
	Group   id.Group
	Replica id.Replica
	Witness id.UUID
}

// BalanceFacts is the master's unreplicated balancing state. A new master starts without it, which
// only delays balancing.
type BalanceFacts struct {
	Interval time.Duration // BalanceConfig.Interval
	// Due is the last result of balance.Due. Since is the time from which a move of that kind
	// has been due continuously, with all hosts available. It is zero if nothing is due.
	Due       balance.Move
	Since     time.Time
	checkedAt time.Time
	movedAt   time.Time                   // when a move was last seen in progress
	transfers map[id.Group]leaderTransfer // from the last cooldownIntervals; copied on write
}

// leaderTransfer records a requested BalanceLeader action.
type leaderTransfer struct {
	term id.Term
	at   time.Time
}

func (b *BalanceFacts) recordTransfer(now time.Time, a BalanceLeader) {
	all := map[id.Group]leaderTransfer{}
	maps.Copy(all, b.transfers)
	maps.DeleteFunc(all, func(_ id.Group, s leaderTransfer) bool { return !b.inCooldown(now, s.at) })
	all[a.Group] = leaderTransfer{a.Term, now}
	b.transfers = all
}

// CopyTransfers replaces the recorded transfers of b with those of from.
func (b *BalanceFacts) CopyTransfers(from BalanceFacts) { b.transfers = from.transfers }

// inCooldown reports whether at is within cooldownIntervals of now. It uses the absolute difference,
// because at may come from a clock that was far ahead.
func (b *BalanceFacts) inCooldown(now, at time.Time) bool {
	return now.Sub(at).Abs() < cooldownIntervals*b.Interval
}

// transferRequestedAt returns when a BalanceLeader action was requested in the replica's current
// term, or zero if none was.
func (b *BalanceFacts) transferRequestedAt(report GroupReport) time.Time {
	if s := b.transfers[report.Group]; s.term == report.Term {
		return s.at
	}
	return time.Time{}
}

// updateBalance updates f.Balance. It calls balance.Due at most once per status interval.
func (f *Facts) updateBalance(now time.Time, v *View) {
	b := &f.Balance
	if v.anyGroupMoving() || f.evacuating(now, v) {
		b.movedAt = now
	}
	if hosts, _ := f.availableHosts(now, v); len(hosts) < max(v.DataHosts(), balance.MinHosts) || v.Balance.Round.Number != 0 {
		b.Since = time.Time{}
		return
	}
	if now.Sub(b.checkedAt) < f.Interval {
		return
	}
	move, due := balance.Due(f.balanceInput(now, v, Round{Since: now, Reason: "it is due"}))
	if !due {
		b.Since = time.Time{}
	} else if b.Since.IsZero() || move.Kind > b.Due.Kind {
		b.Since = now
	}
	b.Due, b.checkedAt = move, now
}

// refreshBalanceFacts updates the balancing facts. It computes on the copy f so that it does not block
// incoming reports.
func (s *Master) refreshBalanceFacts(now time.Time, v *View, f *Facts) {
	f.updateBalance(now, v)
	s.mu.Lock()
	defer s.mu.Unlock()
	f.Balance.CopyTransfers(s.mu.facts.Balance)
	s.mu.facts.Balance = f.Balance
}

// balanceInput returns the input to package balance for round r, including the leaders and the
// pins that keep replicas and leaders in place.
func (f *Facts) balanceInput(now time.Time, v *View, r Round) balance.Cluster {
	c := f.cluster(v)
	for i := range c.Groups {
		out := &c.Groups[i]
		g, _ := v.Group(out.ID)
		report, leader, _ := f.leader(now, v, g)
		out.Leader, out.LeaderPinned = leader.ID, !r.includes(g) || f.Balance.inCooldown(now, f.Balance.transferRequestedAt(report))
		if g.IsMoving() && !slices.Contains(out.Hosts, out.Leader) {
			out.Leader = out.Hosts[0]
		}
		for _, n := range out.Hosts {
			m, there := g.memberOnDnode(n)
			added := int(m.Replica) > len(g.Founders)
			if !there || v.InTrash(g.ID) || added && (!m.Created.Before(r.Since) || r.Reason != "" && f.Balance.inCooldown(now, m.Created)) {
				out.Pinned = append(out.Pinned, n)
			}
		}
	}
	return c
}

// plan returns the remaining moves of round r.
func (f *Facts) plan(now time.Time, v *View, r Round) []balance.Move {
	if r.Leaders {
		return balance.PlanLeaders(f.balanceInput(now, v, r))
	}
	return balance.Plan(f.balanceInput(now, v, r))
}
