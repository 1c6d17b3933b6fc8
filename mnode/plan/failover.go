package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file keeps the history of leader changes in View.Failovers. The new leader reports a
// consensus.Failover, and the former leader reports a consensus.Deposition. The planner merges both
// into one record. The history is for operators; elections belong to package consensus.

// recordFailovers merges the leader changes reported by hosts and proposes new or changed records.
//
// The cause often becomes known late. For example, B takes over from A and can report only that A fell
// silent (CauseSilent). When A is back, it reports that it was paused, and the cause becomes
// CauseFrozen. If A instead returns with a higher start count (Boot) and no explanation, its process
// must have died, and the cause becomes CauseKilled.
//
// Recording waits for the end of a switchover. That causes many records, and each makes every host
// save the whole View, which would delay the remaining transfers. The hosts repeat their reports.
func (p *planner) recordFailovers() {
	if p.view.Switchover.Moving {
		return
	}
	list := slices.Clone(p.view.Failovers)

	// Add the reports of the new leaders.
	for _, d := range p.view.Dnodes {
		r, ok := p.facts.FreshReport(p.now, d.ID)
		if !ok {
			continue
		}
		for _, f := range r.History.Failovers {
			list = p.mergeFailover(list, d, f)
		}
	}

	// Complete each record with the report of its former leader.
	for i, f := range list {
		r, ok := p.facts.FreshReport(p.now, f.From)
		if !ok {
			continue
		}
		for _, d := range r.History.Depositions {
			if !f.OldLeaderReported && matchesDeposition(f, f.From, d) {
				list[i] = withOldLeaderReport(f, d)
			}
		}
		if list[i].Cause == consensus.CauseSilent && f.Boot > 0 && r.Boot > f.Boot {
			list[i].Cause = consensus.CauseKilled // it has restarted since
		}
	}

	for _, f := range list {
		if i := meta.FailoverIndex(p.view.Failovers, f.Name); i < 0 || !sameFailover(p.view.Failovers[i], f) {
			p.addAction(Propose{command.NoteFailover{Failover: f}})
		}
	}
}

// mergeFailover merges the report of a new leader into list.
func (p *planner) mergeFailover(list []meta.Failover, to meta.Dnode, c consensus.Failover) []meta.Failover {
	if i := meta.FailoverIndex(list, c.Leadership); i >= 0 {
		list[i] = withNewLeaderReport(p.view, list[i], c)
		return list
	}
	if len(list) >= meta.MaxFailovers && c.At.Before(list[0].At) {
		return list // already evicted from the list
	}

	from, _ := p.view.DnodeOf(c.From)
	f := meta.Failover{Name: c.Leadership, From: from.ID, To: to.ID, At: c.At, LastContact: c.Heard}
	if h, ok := p.facts.Hosts[from.ID]; ok {
		f.Boot = h.Report.Boot
	}
	return append(list, withNewLeaderReport(p.view, f, c))
}

// withNewLeaderReport returns f updated with the new leader's report. It keeps a cause that the
// former leader reported or that was inferred from its restart.
func withNewLeaderReport(v *meta.View, f meta.Failover, c consensus.Failover) meta.Failover {
	// A repeated report keeps the recorded mode, because replicas may have moved since.
	if f.Groups != c.Groups || f.FirstWrite != c.FirstWrite {
		f.Mode = failoverMode(v, c)
	}
	f.Groups, f.Ended = c.Groups, c.Ended
	f.Detection, f.Vote, f.FirstWrite = c.Detection, c.Vote, c.FirstWrite
	knowsCause := !f.OldLeaderReported && c.Cause != consensus.CauseSilent
	if knowsCause || f.Cause == consensus.CauseUnknown {
		f.Cause = c.Cause
	}
	return f
}

// failoverMode returns the mode of c, lowered to async if it may include a group that does not have
// half of its voters in each site (S2 in docs/internals/sites.md). c.Ended is sorted by group and
// limited in length. If it is truncated, every group after its last one is assumed to be included.
func failoverMode(v *meta.View, c consensus.Failover) consensus.Mode {
	truncated := len(c.Ended) < c.Groups
	for _, g := range v.Groups {
		i := slices.IndexFunc(c.Ended, func(l consensus.Leadership) bool { return l.Group >= g.ID })
		listed := i >= 0 && c.Ended[i].Group == g.ID
		moved := listed || (i < 0 && truncated)
		if moved && v.UnevenAcrossSites(g) {
			return min(c.Mode, consensus.ModeAsync)
		}
	}
	return c.Mode
}

// withOldLeaderReport returns f updated with the former leader's report. Its cause replaces one that was
// only a guess (silent, killed or unknown). A definite cause, such as a requested transfer, is kept.
func withOldLeaderReport(f meta.Failover, d consensus.Deposition) meta.Failover {
	f.OldLeaderReported = true
	if f.From == f.To {
		return f
	}
	f.StalledFor = d.StalledFor
	switch f.Cause {
	case consensus.CauseSilent, consensus.CauseKilled, consensus.CauseUnknown:
		f.Cause = d.Cause
	}
	return f
}

// matchesDeposition reports whether d, a report of lost leadership by dnode from, describes f. That
// is the case if from is the former leader, and both name the same ended term of some group.
func matchesDeposition(f meta.Failover, from id.Host, d consensus.Deposition) bool {
	return f.From == from && slices.ContainsFunc(d.Ended, func(l consensus.Leadership) bool { return slices.Contains(f.Ended, l) })
}

func sameFailover(f, o meta.Failover) bool {
	ended := slices.Equal(f.Ended, o.Ended)
	return ended && f.At.Equal(o.At) && f.LastContact.Equal(o.LastContact) &&
		f.Name == o.Name && f.Groups == o.Groups && f.From == o.From && f.To == o.To && f.Cause == o.Cause && f.Mode == o.Mode &&
		f.Detection == o.Detection && f.Vote == o.Vote && f.FirstWrite == o.FirstWrite && f.StalledFor == o.StalledFor &&
		f.Boot == o.Boot && f.OldLeaderReported == o.OldLeaderReported
}

// UnrecordedHistory returns the part of a host's history that is not in v yet.
func UnrecordedHistory(v *meta.View, host id.Host, h consensus.History) consensus.History {
	var unrecorded consensus.History
	for _, f := range h.Failovers {
		i := meta.FailoverIndex(v.Failovers, f.Leadership)
		if i < 0 || !sameFailover(v.Failovers[i], withNewLeaderReport(v, v.Failovers[i], f)) {
			unrecorded.Failovers = append(unrecorded.Failovers, f)
		}
	}

	for _, d := range h.Depositions {
		if !slices.ContainsFunc(v.Failovers, func(f meta.Failover) bool { return f.OldLeaderReported && matchesDeposition(f, host, d) }) {
			unrecorded.Depositions = append(unrecorded.Depositions, d)
		}
	}
	return unrecorded
}
