package plan

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file adds and removes a group's witness: the arbitrator's vote, which breaks the tie between an
// even number of data replicas. The arbitrator keeps its own record of each witness, so a change
// involves both the metadata (View) and a call to the arbitrator:
//
//	add      AddMember ──▶ enroll at the arbitrator ──▶ Raft makes it a voter
//	remove   Raft removes it ──▶ retire at the arbitrator ──▶ ForgetMember
//
// Invariant: a retired replica ID never votes again. mnode.Master records the arbitrator's answers in
// Facts.Enrolled and Facts.Retired, which this code only reads.

// ensureWitness adds and enrolls the witness of g. It returns true once the witness may become a voter. A
// wiped arbitrator gets a new replica ID (R23, R29).
func (p *planner) ensureWitness(g meta.Group) (meta.Member, bool) {
	arb := p.view.Arbitrator
	if arb.UUID.IsZero() {
		p.addTask(g, "add arbitrator", "the arbitrator %s has never responded", arb.EndPoint)
		return meta.Member{}, false
	}

	w, has := g.Witness()
	if !has || w.UUID != arb.UUID {
		p.addAction(Propose{command.AddMember{Group: g.ID, UUID: arb.UUID, As: g.NextReplica}})
		return meta.Member{}, false
	}

	switch e := (Enrollment{g.ID, w.Replica, w.UUID}); {
	case w.Joining && p.facts.Retired[e]: // retired before it was needed again
		p.addAction(Propose{command.ForgetMember{Group: g.ID, Replica: w.Replica}})
		return meta.Member{}, false
	case w.Joining && !p.facts.Enrolled[e]:
		p.enroll(g, "add arbitrator", e)
		return meta.Member{}, false
	}
	return w, true
}

// enroll asks the arbitrator to enroll e and adds the task that waits for the confirmation.
func (p *planner) enroll(g meta.Group, what string, e Enrollment) {
	p.addTask(g, what, "waiting for the arbitrator %s to confirm", p.view.Arbitrator.EndPoint)
	if p.facts.ArbitratorFull[e] {
		t := &p.tasks[len(p.tasks)-1]
		t.ArbitratorFull = true
		t.Waiting = fmt.Sprintf("the arbitrator %s is full: run tarbitrator status on its machine for the remedy",
			p.view.Arbitrator.EndPoint)
	}
	p.addAction(Enroll{Enrollment: e})
}

// removeUnneededWitness removes a joining witness from a group whose voter count is odd and will stay odd.
func (p *planner) removeUnneededWitness(g meta.Group, report GroupReport) {
	if slices.ContainsFunc(g.DataMembers(), func(m meta.Member) bool { return m.Joining || p.view.MustLeave(m) }) {
		return
	}

	for _, m := range g.Members {
		if _, inRaft := report.member(m.Replica); !m.Witness || !m.Joining || inRaft {
			continue
		}
		if !p.noChangeInFlight(g) || !p.ensureRetired(g, m) {
			p.addTask(g, "remove replica", "waiting for the arbitrator %s to remove its record", arbitratorEndPoint(p.view, m.UUID))
			return
		}
		p.addAction(Propose{command.ForgetMember{Group: g.ID, Replica: m.Replica}})
	}
}

// ensureRetired asks the arbitrator to retire witness m, so that this replica ID can never vote again.
// It returns true once the arbitrator has confirmed that, or if there is no arbitrator to ask: it never
// responded, it was wiped, or it was replaced and is unreachable.
func (p *planner) ensureRetired(g meta.Group, m meta.Member) bool {
	e := Enrollment{g.ID, m.Replica, m.UUID}
	canAsk := m.UUID == p.view.Arbitrator.UUID ||
		p.facts.Linked[m.UUID] && slices.ContainsFunc(p.view.Former, func(a meta.Arbitrator) bool { return a.UUID == m.UUID })
	if m.UUID.IsZero() || p.facts.Retired[e] || !canAsk {
		return true
	}
	p.addAction(Enroll{Enrollment: e, Retire: true})
	return false
}

// arbitratorReachable reports whether the arbitrator that holds witness m is reachable. It compares
// UUIDs, because a different directory at the same address cannot vote for m.
func (p *planner) arbitratorReachable(m meta.Member) bool {
	respondedRecently := m.UUID == p.facts.Arbitrator.UUID && p.now.Sub(p.facts.Arbitrator.At) <= maxMissedReports*p.facts.Interval
	return p.facts.Linked[m.UUID] || respondedRecently
}

// arbitratorEndPoint returns the end point of the arbitrator with this UUID.
func arbitratorEndPoint(v *meta.View, witness id.UUID) string {
	for _, a := range v.Former {
		if a.UUID == witness {
			return a.EndPoint
		}
	}
	return v.Arbitrator.EndPoint
}
