package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file plans moves and balancing rounds. It has three parts, which only read the View and the
// Facts:
//
//   - planner.balance runs a round ([meta.Balance]), which evens out the load one step at a time
//     while the cluster is healthy. A step ([balance.Move]) transfers a leader or starts a move.
//   - planner.move runs a move ([meta.Move]), which takes the replicas of one group to other hosts.
//     Operators and planner.spread also start moves.
//   - BalanceRows computes SHOW BALANCE PLAN from the same rules.

const taskBalance = "balance"

// balance starts a round when one is due and runs its steps one at a time. It plans again after
// each step.
//
// A round with a Reason started automatically. Unlike an operator's round, it pauses between moves and
// ends if balancing is disabled.
func (p *planner) balance() {
	round := p.view.Balance.Round
	if round.Number == 0 {
		if begin, wait, due := p.nextRound(); due && wait <= 0 && p.balanceDisabledReason() == "" && p.balanceBlocker() == "" {
			p.addAction(Propose{begin})
		}
		return
	}
	task := Task{ID: round.Number, What: taskBalance, Waiting: p.balanceBlocker()}
	if task.Waiting == "" && round.Reason != "" && p.facts.Balance.inMovePause(p.now) {
		task.Waiting = "pausing after a move"
	}
	p.tasks = append(p.tasks, task)
	if len(p.view.EligibleHosts()) < balance.MinHosts || round.Reason != "" && p.balanceDisabledReason() != "" {
		p.addAction(Propose{command.EndRound{Number: round.Number}})
	} else if task.Waiting == "" {
		p.addAction(p.nextRoundStep(round))
	}
}

// nextRound returns the round that is due, if any, and the remaining delay before it may start.
// Three periods must have passed. With the default Interval of 5 minutes, they are:
//
//   - 10 minutes since this host became master;
//   - 10 minutes since the imbalance appeared, or 1 minute for an empty or drained host;
//   - 1 hour since the last round was cancelled.
func (p *planner) nextRound() (begin command.BeginRound, wait time.Duration, due bool) {
	b := &p.facts.Balance
	if b.Since.IsZero() {
		return command.BeginRound{}, 0, false
	}
	delay := imbalanceIntervals * b.Interval
	wait = delay - p.now.Sub(p.facts.MasterSince)
	if b.Due.Reason == balance.EmptyHost || b.Due.Reason == balance.DrainedHost {
		delay = b.Interval / emptyHostDivisor
	}
	wait = max(wait, delay-p.now.Sub(b.Since))
	if stopped := p.view.Balance.Stopped; b.inCooldown(p.now, stopped) {
		wait = max(wait, cooldownIntervals*b.Interval-p.now.Sub(stopped))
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
// ALTER CLUSTER BALANCE takes precedence. Without it, one host's configuration can disable balancing.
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
		case slices.ContainsFunc(p.facts.Hosts[d.ID].Report.Findings, alarm.Finding.IsDiskFailure):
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
	case arbitrated && (!p.arbitratorReachable(w) || p.view.Drained(0)):
		return "has no available arbitrator"
	case report.Arbitrator > consensus.ArbitratorIdle, slices.ContainsFunc(g.DataMembers(), func(m meta.Member) bool { return !inSync(report, m) }):
		return "is not in sync"
	}
	return ""
}

// newReplicaTimeout is how long a group waits for the host of a new replica. It outlasts a restart.
const newReplicaTimeout = time.Minute

const taskMove = "move vgroup"

// move plans the next step of the move of g. It cancels a move that cannot finish. Otherwise it adds
// the next target host once the members are stable, and lets reconcileMembers swap the replicas. It
// reports all steps as a single task.
//
// For example, a move from hosts {1, 2} to {3, 4} adds a member on host 3, waits until that has
// replaced an old member, and only then adds one on host 4.
func (p *planner) move(g meta.Group) {
	before := len(p.tasks)
	if failure, lasting := p.moveFailure(g); failure != "" {
		p.addAction(Propose{command.EndMove{Group: g.ID, Number: g.Move.Number, Failure: failure, Lasting: lasting}})
	} else if !p.view.MembersStable(g) || len(g.DataMembers()) != len(g.Move.Hosts) || !p.addNextTarget(g) {
		p.reconcileMembers(g)
	}
	task := Task{ID: g.Move.Number, Group: g.ID, What: taskMove}
	for _, step := range p.tasks[before:] {
		task.Waiting, task.ArbitratorFull = cmp.Or(task.Waiting, step.Waiting), task.ArbitratorFull || step.ArbitratorFull
	}
	p.tasks = append(p.tasks[:before], task)
}

// addNextTarget adds a member on the next target host, or ends a completed move. It returns false if the
// target host is not ready.
func (p *planner) addNextTarget(g meta.Group) bool {
	for _, n := range g.Move.Hosts {
		if _, there := g.MemberOnDnode(n); there {
			continue
		}
		d, _ := p.view.Dnode(n)
		if !p.canAddReplica(g, d) {
			p.addTask(g, taskMove, "dnode %d is not ready", n)
			return false
		}
		p.addAction(Propose{command.AddMember{Group: g.ID, Dnode: n, UUID: d.UUID, As: g.NextReplica}})
		return true
	}
	p.addAction(Propose{command.EndMove{Group: g.ID, Number: g.Move.Number}})
	return true
}

// moveFailure returns the reason a move must be cancelled, or "" if it can continue. lasting is
// set if the balancer could not detect the cause itself and would plan the same move again.
func (p *planner) moveFailure(g meta.Group) (failure string, lasting bool) {
	if n := p.view.DesiredReplicas(g); n != 0 && n != len(g.Move.Hosts) {
		return fmt.Sprintf("the database was changed to REPLICA %d", n), false
	}
	for _, n := range g.Move.Hosts {
		d, _ := p.view.Dnode(n)
		m, there := g.MemberByUUID(d.UUID)
		r := p.facts.Hosts[n].Report
		report, _ := r.Group(g.ID)
		switch {
		case d.Learner:
			return fmt.Sprintf("dnode %d has become a learner", n), false
		case !d.CanHoldReplicas():
			return fmt.Sprintf("dnode %d is being dropped", n), false
		case p.view.Drained(n) && (!there || m.Joining):
			return fmt.Sprintf("dnode %d is drained", n), false
		case p.facts.silenceOf(p.now, d) > newReplicaTimeout:
			return fmt.Sprintf("dnode %d has been unreachable for a minute", n), false
		case m.Joining && p.facts.disk(n).Full(0):
			return fmt.Sprintf("the disk of dnode %d is more than %d%% full", n, balance.FullPercent), true
		case m.Joining && p.reachable(m) && !p.replicaRunning(g, m) && p.now.Sub(m.Created).Abs() > newReplicaTimeout:
			return fmt.Sprintf("the new replica on dnode %d is not running: %s", n, cmp.Or(report.Fault, "see the log of that host")), true
		}
	}
	return "", false
}

// remainingInSync reports whether the remaining voters are in sync. A move must not remove a
// healthy replica while another one lags (invariant M2 of [meta.Move]).
func (p *planner) remainingInSync(g meta.Group, report GroupReport, keep []meta.Member) bool {
	i := slices.IndexFunc(keep, func(m meta.Member) bool { return !m.Joining && (!p.reachable(m) || !inSync(report, m)) })
	if i >= 0 {
		p.addTask(g, taskMove, "the remaining replica on dnode %d is not in sync", keep[i].Dnode)
	}
	return i < 0
}

// BalanceRow is a line of SHOW BALANCE PLAN.
type BalanceRow struct {
	Kind     string   // "leader", "replica", or "none" in the only line of an empty plan
	Group    id.Group // zero in an empty plan, as are From and To
	From, To id.Host
	Bytes    uint64
	// FromLoad and ToLoad are the loads before and after the move. They are empty for a move in
	// progress.
	FromLoad, ToLoad string
	Reason           string
	Status           string // when the move starts, or why it is blocked
}

// BalanceRows returns the lines of SHOW BALANCE PLAN. There is always at least one.
func BalanceRows(now time.Time, v *meta.View, f *Facts) []BalanceRow {
	return (&planner{now: now, view: v, facts: f}).planRows()
}

func (p *planner) planRows() (rows []BalanceRow) {
	for _, g := range p.view.Groups {
		if g.IsMoving() && g.State == meta.Formed {
			rows = append(rows, p.movingRows(g)...)
		}
	}
	round, status := p.displayedRound()
	for _, m := range p.facts.remainingMoves(p.now, p.view, round) {
		rows = append(rows, BalanceRow{
			Kind: m.Kind.String(), Group: m.Group, From: m.From, To: m.To, Bytes: m.Bytes,
			FromLoad: m.FromLoad.String(), ToLoad: m.ToLoad.String(), Reason: m.Why(), Status: status,
		})
	}
	if len(rows) == 0 {
		return []BalanceRow{{Kind: "none", Reason: p.emptyPlanReason(), Status: p.balanceDisabledReason()}}
	}
	return rows
}

// movingRows returns the remaining steps of the move of g, pairing each source host with a target.
func (p *planner) movingRows(g meta.Group) (rows []BalanceRow) {
	leaves := slices.DeleteFunc(g.DataMembers(), g.Move.HasTarget)
	for _, n := range g.Move.Hosts {
		if m, there := g.MemberOnDnode(n); (!there || m.Joining) && len(rows) < len(leaves) {
			rows = append(rows, BalanceRow{
				Kind: balance.Replica.String(), Group: g.ID, From: leaves[len(rows)].Dnode, To: n, Bytes: p.facts.balanceGroup(p.view, g).Bytes,
				Reason: g.Move.Reason, Status: fmt.Sprintf("in progress: transaction %d", g.Move.Number),
			})
		}
	}
	return rows
}

// displayedRound returns the round whose plan is shown, and its status text. That is the round in
// progress, or else the automatic round that is due, or else the one that BALANCE VGROUP would start.
func (p *planner) displayedRound() (meta.BalanceRound, string) {
	round, blocker := p.view.Balance.Round, p.balanceBlocker()
	begin, wait, due := p.nextRound()
	switch off := p.balanceDisabledReason(); {
	case round.Number != 0:
	case off != "":
		return meta.BalanceRound{Since: p.now}, "only by BALANCE VGROUP: " + off
	case due:
		round = meta.BalanceRound{Since: p.now, Scope: begin.Scope, Reason: begin.Reason}
	case blocker != "":
		round = meta.BalanceRound{Since: p.now}
	default:
		return meta.BalanceRound{Since: p.now}, "only by BALANCE VGROUP: the gain is small, or these replicas moved recently"
	}
	switch wait = wait.Round(time.Second); {
	case blocker != "":
		return round, "waiting: " + blocker
	case round.Number != 0 || wait <= 0:
		return round, "next"
	case p.facts.Balance.inCooldown(p.now, p.view.Balance.Stopped):
		return round, fmt.Sprintf("in %s, or by BALANCE VGROUP; stopped because %s", wait, p.view.Balance.Why)
	}
	return round, fmt.Sprintf("in %s, or by BALANCE VGROUP", wait)
}

// emptyPlanReason returns the explanation for an empty plan.
func (p *planner) emptyPlanReason() string {
	hosts := p.view.EligibleHosts()
	if len(hosts) < balance.MinHosts {
		return command.TooFewHosts
	}
	var loads []string
	for _, n := range hosts {
		if p.view.Drained(n) {
			return fmt.Sprintf("dnode %d is drained and has no replicas that can be moved elsewhere", n)
		}
		load := fmt.Sprintf("dnode %d %.0f%%", n, 100*p.layout().Load(n))
		if !p.facts.disk(n).HasSpace(0) {
			load += " (low disk space)"
		}
		loads = append(loads, load)
	}
	return "no move improves the load balance: " + strings.Join(loads, ", ")
}
