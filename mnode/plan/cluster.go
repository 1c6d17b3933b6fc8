package plan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file plans changes to cluster-wide settings: the feature level (the set of formats that all
// hosts can read), the secret with which members authenticate, and the arbitrator. A change that
// concerns every host waits until their reports show that they are ready for it.

// raiseLevel raises the cluster's feature level to the lowest level that its dnodes report. A dnode
// without a recent report blocks that. Two kinds of dnode are ignored: one that has
// yet to join or rejoin, because Master.Join checks its version, and an offline one that is being
// dropped.
func (p *planner) raiseLevel() {
	next, waitReason := level.Newest, ""
	for _, d := range p.view.CurrentDnodes() {
		if d.UUID.IsZero() || d.Restoring {
			continue
		}
		r, ok := p.facts.FreshReport(p.now, d.ID)
		offline := p.facts.reportOverdue(p.now, d)
		switch {
		case offline && d.Dropping:
		case !offline && (!ok || r.UUID != d.UUID): // a report is expected shortly
			next = level.None
		case offline:
			next = level.None
			waitReason = fmt.Sprintf(
				"dnode %d is offline: bring it back online; if it is permanently lost, run RESTORE or DROP DNODE %d", d.ID, d.ID)
		case r.Level < next:
			next, waitReason = r.Level, fmt.Sprintf("dnode %d runs an older version: %s", d.ID, r.Version)
		}
	}

	if next > p.view.Level {
		p.addAction(Propose{command.SetLevel{Level: next}})
	} else if waitReason != "" && !p.view.Level.Has(level.Newest) {
		p.tasks = append(p.tasks, Task{What: "raise level", Waiting: waitReason})
	}
}

// finishSecretChange completes a rotation once all dnodes have the new secret, and the arbitrators have its public key.
func (p *planner) finishSecretChange() {
	c := &p.view.Cluster
	if c.Former == (peer.Secret{}) { // no previous secret is valid, so no rotation is in progress
		return
	}

	wait := func(format string, args ...any) {
		p.tasks = append(p.tasks, Task{What: "change secret", Waiting: fmt.Sprintf(format, args...)})
	}

	for _, d := range p.view.CurrentDnodes() {
		if d.UUID.IsZero() {
			continue // it receives the new secret when it joins
		}
		if r, ok := p.facts.FreshReport(p.now, d.ID); !ok || r.UUID != d.UUID || r.Secret != c.SecretNumber {
			wait(
				"dnode %d has not received the new secret: bring it back online; if it is permanently lost, run RESTORE or DROP DNODE %d",
				d.ID, d.ID)
			return
		}
	}

	// Wait even for an unused arbitrator: it must recognize the cluster when it is needed again.
	if arb := p.view.Arbitrator; !arb.UUID.IsZero() && !p.arbitratorHasSecret() {
		wait("the arbitrator %s has not confirmed the change: start it, or replace it with ALTER CLUSTER SET arbitrator", arb.EndPoint)
		return
	}
	if p.view.HasSpare() && !p.spareHasSecret() {
		wait("the spare arbitrator %s has not confirmed the change: start it, or remove it from the setting arbitrator",
			p.view.Spare.EndPoint)
		return
	}
	if len(p.view.Former) > 0 {
		wait("the former arbitrator %s is still being removed; if that lasts although both hosts are in sync, switch it off",
			p.view.Former[0].EndPoint)
		return
	}

	p.addAction(Propose{command.EndSecret{Number: c.SecretNumber}})
}

// arbitratorHasSecret reports whether a host has authenticated to the arbitrator with the newest
// secret.
func (p *planner) arbitratorHasSecret() bool {
	return slices.ContainsFunc(p.view.CurrentDnodes(), func(d meta.Dnode) bool {
		r, ok := p.facts.FreshReport(p.now, d.ID)
		return ok && r.Arbitrator == p.view.Arbitrator.UUID && r.ArbitratorSecret == p.view.Cluster.SecretNumber
	})
}

// updateArbitrator updates the end point and the UUID of the current arbitrator. If a trusted
// directory replaces it, every group that has a witness replaces it (R41 in
// docs/internals/quorum.md), starting with the mnode group.
//
// A statement changes the arbitrator itself. An edited file takes effect once all hosts report a
// value that differs from the one last adopted.
func (p *planner) updateArbitrator() {
	known, responder := p.view.Arbitrator, p.facts.Arbitrator
	if c, agreed := p.facts.configuredArbitrator(p.now, p.view); agreed && c != known.Configured {
		p.adoptConfiguredArbitrator(c)
		return
	}

	answered := known.EndPoint != "" && responder.EndPoint == known.EndPoint && !responder.UUID.IsZero()
	if answered && responder.UUID != known.UUID && responder.Trusted(p.view) && !p.endPointGivenUp() {
		p.addAction(Propose{responder.Accept(p.view)})
		return
	}
	p.planSpare()
}

// endPointGivenUp reports whether a host has a new setting that lacks the arbitrator's end point.
// Another directory there is then not its replacement.
func (p *planner) endPointGivenUp() bool {
	known := p.view.Arbitrator
	return slices.ContainsFunc(p.view.CurrentDnodes(), func(d meta.Dnode) bool {
		r, _ := p.facts.FreshReport(p.now, d.ID)
		setting := r.Settings[SettingArbitrator]
		changed := setting != "" && setting != known.Configured
		return changed && !slices.Contains(conf.Arbitrators(setting), known.EndPoint)
	})
}

// adoptConfiguredArbitrator switches to the configured arbitrator once it has responded, so that a typo cannot remove
// a working arbitrator. The current arbitrator stays if the setting names it in either place.
func (p *planner) adoptConfiguredArbitrator(setting string) {
	endPoint, second, _ := strings.Cut(setting, ",")
	if second != "" && second == p.view.Arbitrator.EndPoint {
		endPoint = second
	}

	set := command.SetArbitrator{EndPoint: endPoint, Configured: setting}
	if known := p.view.Arbitrator; endPoint != "" && endPoint != known.EndPoint {
		a, ok := p.facts.Probed[endPoint]
		if !ok || p.now.Sub(a.At) > maxMissedReports*p.facts.Interval {
			p.tasks = append(p.tasks, Task{What: "change arbitrator", Waiting: "the arbitrator " + endPoint + " is unreachable"})
			p.addAction(ProbeArbitrator{endPoint})
			return
		}
		if !a.Trusted(p.view) {
			p.tasks = append(p.tasks, Task{
				What:    "change arbitrator",
				Waiting: "an unknown arbitrator responds at " + endPoint + ": see tnode status",
			})
			return
		}
		set.UUID = a.UUID
	}
	p.addAction(Propose{set})
}
