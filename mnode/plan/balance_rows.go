package plan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file computes SHOW BALANCE PLAN: the moves in progress, the moves that would follow, and when
// they start. It calls the functions that the balancer itself uses (balance.go), so the preview follows
// the same rules. It only reads the metadata (View) and the master's observations (Facts).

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
	sources := slices.DeleteFunc(g.DataMembers(), g.Move.HasTarget)
	for _, n := range g.Move.Hosts {
		if m, there := g.MemberOnDnode(n); (!there || m.Joining) && len(rows) < len(sources) {
			rows = append(rows, BalanceRow{
				Kind:   balance.Replica.String(),
				Group:  g.ID,
				From:   sources[len(rows)].Dnode,
				To:     n,
				Bytes:  p.facts.balanceGroup(p.view, g).Bytes,
				Reason: g.Move.Reason,
				Status: fmt.Sprintf("in progress: transaction %d", g.Move.Number),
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
	case round.InProgress():
	case off != "":
		return meta.BalanceRound{Since: p.now}, "only by BALANCE VGROUP: " + off
	case due:
		round = meta.BalanceRound{Since: p.now, Scope: begin.Scope, Reason: begin.Reason}
	case blocker != "":
		round = meta.BalanceRound{Since: p.now}
	default:
		return meta.BalanceRound{Since: p.now}, "only by BALANCE VGROUP: the gain is small, or these replicas moved recently"
	}

	wait = wait.Round(time.Second)
	switch {
	case blocker != "":
		return round, "waiting: " + blocker
	case round.InProgress() || wait <= 0:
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
