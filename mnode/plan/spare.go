package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file prepares the spare arbitrator and decides when it takes over (R55 in
// docs/internals/quorum.md):
//
//	configured ── responds ──▶ known ── all hosts connect, and it ──▶ ready
//	                             ▲      retires Spare.Unretired         │ the current one fails
//	                             └─────────── fails ── current ◀────────┘
//
// A takeover is one SetArbitrator command. The groups then replace their witnesses as they do after
// ALTER CLUSTER SET arbitrator (R41), so any master can finish it.

const (
	// takeoverDelay is how long the arbitrator must be unreachable before the spare takes over.
	takeoverDelay = time.Minute
	// retireBatch limits the concurrent requests to the spare.
	retireBatch = 16
)

// arbitratorOutage is a period in which some voting host has had no connection to the arbitrator,
// or no response from it. The zero value means none.
type arbitratorOutage struct {
	arbitrator id.UUID
	since      time.Time // by this master's monotonic clock
}

// trackOutage starts or ends f.outage according to the fresh reports.
func (f *Facts) trackOutage(now time.Time, v *meta.View) {
	affected := func(d meta.Dnode) bool {
		r, fresh := f.FreshReport(now, d.ID)
		return fresh && !r.Reaches(v.Arbitrator.UUID)
	}
	switch {
	case !v.NeedsArbitrator() || !slices.ContainsFunc(votingDnodes(v), affected):
		f.outage = arbitratorOutage{}
	case f.outage.arbitrator != v.Arbitrator.UUID:
		f.outage = arbitratorOutage{v.Arbitrator.UUID, now}
	}
}

// votingDnodes returns the dnodes that have joined and may need an arbitrator's vote.
func votingDnodes(v *meta.View) []meta.Dnode {
	return slices.DeleteFunc(v.CurrentDnodes(), func(d meta.Dnode) bool { return d.Learner || d.UUID.IsZero() })
}

// planSpare plans the next step in the diagram above.
func (p *planner) planSpare() {
	spare := p.view.Spare
	if spare.EndPoint == "" || !p.view.NeedsArbitrator() {
		return
	}

	if slices.ContainsFunc(votingDnodes(p.view), p.reachesSpare) {
		p.retireAtSpare()
	} else {
		p.identifySpare()
	}

	if since := p.facts.outage.since; since.IsZero() || p.now.Sub(since) < takeoverDelay {
		return
	}
	if why := p.takeoverObstacle(); why != "" {
		p.tasks = append(p.tasks, Task{What: "change arbitrator", Waiting: "the spare " + spare.EndPoint + " cannot take over: " + why})
		return
	}
	p.addAction(Propose{command.SetArbitrator{EndPoint: spare.EndPoint, UUID: spare.UUID, Configured: p.view.Arbitrator.Configured}})
}

// reachesSpare reports whether d is online and connected to the spare.
func (p *planner) reachesSpare(d meta.Dnode) bool {
	r, fresh := p.facts.FreshReport(p.now, d.ID)
	return fresh && p.view.HasSpare() && r.Reaches(p.view.Spare.UUID)
}

// identifySpare records the directory at the spare's end point, if it is new and trusted.
func (p *planner) identifySpare() {
	spare := p.view.Spare
	switch a, ok := p.facts.Probed[spare.EndPoint]; {
	case !ok || p.now.Sub(a.At) > maxMissedReports*p.facts.Interval:
		p.addAction(ProbeArbitrator{spare.EndPoint})
	case a.UUID != spare.UUID && a.Trusted(p.view):
		p.addAction(Propose{a.Accept(p.view)})
	}
}

// retireAtSpare retires the next batch of Spare.Unretired, and then removes it from that list.
// It enrolls command.TrialWitness first.
func (p *planner) retireAtSpare() {
	spare := p.view.Spare
	batch := spare.Unretired[:min(len(spare.Unretired), retireBatch)]
	confirmed := len(batch) > 0
	for _, r := range batch {
		if e := (Enrollment{r.Group, r.Replica, spare.UUID}); !p.facts.Retired[e] {
			p.addAction(Enroll{Enrollment: e, Retire: r != command.TrialWitness || p.facts.Enrolled[e]})
			confirmed = false
		}
	}

	if confirmed {
		p.addAction(Propose{command.UpdateSpare{EndPoint: spare.EndPoint, UUID: spare.UUID, Retired: batch}})
	}
}

// takeoverObstacle returns why the spare cannot take over now, or "" if it can.
func (p *planner) takeoverObstacle() string {
	for _, d := range votingDnodes(p.view) {
		if !p.reachesSpare(d) {
			return fmt.Sprintf("dnode %d is not connected to it", d.ID)
		}
	}
	if len(p.view.Spare.Unretired) > 0 {
		return "it has not confirmed a write: run tarbitrator status there"
	}

	for _, g := range p.view.Groups {
		if _, has := g.Witness(); !has || g.State != meta.Formed {
			continue
		}
		report, _, _ := p.facts.leader(p.now, p.view, g)
		if slices.ContainsFunc(p.stayingMembers(g), func(m meta.Member) bool { return !m.Joining && !inSync(report, m) }) {
			return fmt.Sprintf("group %d is not in sync", g.ID)
		}
	}
	return ""
}

// spareHasSecret reports whether a host has authenticated to the spare with the newest secret.
func (p *planner) spareHasSecret() bool {
	return slices.ContainsFunc(p.view.CurrentDnodes(), func(d meta.Dnode) bool {
		return p.reachesSpare(d) && p.facts.Hosts[d.ID].Report.SpareSecret == p.view.Cluster.SecretNumber
	})
}
