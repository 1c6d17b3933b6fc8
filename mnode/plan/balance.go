package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file decides when to balance the load of the hosts; package balance decides what to move.
// Copying replicas is expensive, so one run of the balancer (a round) starts automatically only after
// an imbalance has lasted for minutes. It then takes one step at a time: it transfers a leader, or
// starts to move a replica (move.go). [meta.Balance] shows the states.
//
// Invariant: no step starts while the cluster is degraded (balanceBlocker). The code only reads the
// metadata (View) and the master's observations (Facts).
//
// A leader moves only between voters that consensus/core/preference.go finds equal, or it would move
// back. Package balance compares ranks and drains, and balanceBlocker waits out the other differences.

const taskBalance = "balance"

// balance starts a round when one is due and runs its steps one at a time. It plans again after
// each step.
//
// Unlike an operator's round, an automatic one pauses between moves and ends if balancing is disabled.
func (p *planner) balance() {
	round := p.view.Balance.Round
	if !round.InProgress() {
		if begin, wait, due := p.nextRound(); due && wait <= 0 && p.balanceDisabledReason() == "" && p.balanceBlocker() == "" {
			p.addAction(Propose{begin})
		}
		return
	}

	task := Task{ID: round.Number, What: taskBalance, Waiting: p.balanceBlocker()}
	if task.Waiting == "" && round.Automatic() && p.facts.Balance.inMovePause(p.now) {
		task.Waiting = "pausing after a move"
	}
	p.tasks = append(p.tasks, task)

	disabled := round.Automatic() && p.balanceDisabledReason() != ""
	if len(p.view.EligibleHosts()) < balance.MinHosts || disabled {
		p.addAction(Propose{command.EndRound{Number: round.Number}})
	} else if task.Waiting == "" {
		p.addAction(p.nextRoundStep(round))
	}
}

// nextRound returns the round that is due, if any, and the remaining delay before it may start.
// Three periods must have passed. With the default DelayUnit of 5 minutes, they are:
//
//   - 10 minutes since this host became master;
//   - 10 minutes since the imbalance appeared, or 1 minute for an empty or drained host;
//   - 1 hour since the last round was cancelled.
func (p *planner) nextRound() (begin command.BeginRound, wait time.Duration, due bool) {
	b := &p.facts.Balance
	if b.Since.IsZero() { // there is no imbalance
		return command.BeginRound{}, 0, false
	}

	delay := imbalanceIntervals * b.DelayUnit
	wait = delay - p.now.Sub(p.facts.MasterSince)
	if b.Due.Reason == balance.EmptyHost || b.Due.Reason == balance.DrainedHost {
		delay = b.DelayUnit / emptyHostDivisor
	}
	wait = max(wait, delay-p.now.Sub(b.Since))
	if stopped := p.view.Balance.Stopped; b.inCooldown(p.now, stopped) {
		wait = max(wait, cooldownIntervals*b.DelayUnit-p.now.Sub(stopped))
	}
	return command.BeginRound{Scope: meta.Scope{Leaders: b.Due.Kind == balance.Leader}, Reason: b.Due.Why()}, wait, true
}

// nextRoundStep returns the action for the first planned step, or EndRound if none is left.
func (p *planner) nextRoundStep(round meta.BalanceRound) Action {
	moves := p.facts.remainingMoves(p.now, p.view, round)
	if len(moves) == 0 {
		return Propose{command.EndRound{Number: round.Number}}
	}

	m := moves[0]
	g, _ := p.view.Group(m.Group)
	if m.Kind == balance.Leader {
		report, leader, _ := p.facts.leader(p.now, p.view, g)
		to, _ := g.MemberOnDnode(m.To)
		return BalanceLeader{Transfer{Group: g.ID, Leader: leader.UUID, To: to.Replica}, report.Term}
	}

	stay := slices.DeleteFunc(meta.HostsOf(g.DataMembers()), func(n id.Host) bool { return n == m.From })
	return Propose{command.MoveGroup{Group: g.ID, Hosts: append(stay, m.To), Reason: m.Why(), Round: round.Number, As: g.NextReplica}}
}

// balanceDisabledReason returns the reason automatic balancing is disabled, or "" if it is enabled.
// A statement sets the switch. The value of a configuration file arrives in the reports.
func (p *planner) balanceDisabledReason() string {
	switch p.view.Balance.Switch {
	case meta.BalanceOff:
		return "balance is 0"
	case meta.BalanceOn:
		return ""
	}

	for _, n := range p.view.EligibleHosts() {
		if r, ok := p.facts.FreshReport(p.now, n); ok && !r.Balance {
			return fmt.Sprintf("balance is 0 in the configuration of dnode %d", n)
		}
	}
	return ""
}

// balanceBlocker returns the reason balancing must wait, or "" if the cluster is healthy. A
// degraded cluster needs its resources for recovery.
func (p *planner) balanceBlocker() string {
	if slices.ContainsFunc(p.view.Databases, func(d meta.Database) bool { return d.Split.Phase != meta.NoSplit }) {
		return "a database is being split"
	}
	if d, ok := p.view.DnodeWithoutSite(); ok {
		return fmt.Sprintf("dnode %d is in neither site: set its dc with ALTER DNODE %[1]d LABELS", d.ID)
	}
	if site := p.view.Drain.Site; site != "" {
		return "site " + site + " is drained"
	}

	for _, d := range p.view.CurrentDnodes() {
		switch {
		case d.UUID.IsZero(), d.Learner:
		case d.Dropping:
			return fmt.Sprintf("dnode %d is being dropped", d.ID)
		case !p.facts.readyForVoters(p.now, d):
			return fmt.Sprintf("dnode %d is not ready", d.ID)
		case slices.ContainsFunc(p.facts.Hosts[d.ID].Report.Findings, alarm.ShouldNotLead.In):
			return fmt.Sprintf("the disk of dnode %d is failing: see SHOW ALARMS", d.ID)
		}
	}

	for _, g := range p.view.Groups {
		if why := p.groupBalanceBlocker(g); why != "" && g.State != meta.Dropping {
			return fmt.Sprintf("vgroup %d %s", g.ID, why)
		}
	}
	return ""
}

// groupBalanceBlocker returns the reason g blocks balancing, or "" if it does not.
func (p *planner) groupBalanceBlocker(g meta.Group) string {
	report, _, led := p.facts.leader(p.now, p.view, g)
	w, arbitrated := g.Witness()
	switch {
	case g.IsMoving():
		return "is being moved"
	case !p.view.MembersStable(g):
		return "is changing members"
	case !led || p.now.Sub(p.facts.Balance.transferRequestedAt(report)) < ActionTimeout:
		return "is changing its master"
	case arbitrated && (!p.arbitratorReachable(w) || p.view.Drained(0)): // 0 stands for the arbitrator
		return "has no available arbitrator"
	case report.Arbitrator > consensus.ArbitratorIdle,
		slices.ContainsFunc(g.DataMembers(), func(m meta.Member) bool { return !inSync(report, m) }):
		return "is not in sync"
	}
	return ""
}
