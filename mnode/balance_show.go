package mnode

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// PlanRow is a line of SHOW BALANCE PLAN.
type PlanRow struct {
	Kind     string   // "leader", "replica", or "none" in the only line of an empty plan
	Group    id.Group // zero there, as are the hosts
	From, To id.Host
	Bytes    uint64
	// The loads of both hosts, before and after; empty for a move that has begun.
	FromLoad, ToLoad string
	Reason           string
	Status           string // when it happens, or what it waits for
}

// BalancePlan lists the moves that are under way, and those that follow: in the round that
// runs or is due, or else if BALANCE VGROUP were typed.
func (s *Master) BalancePlan(ctx context.Context) ([]PlanRow, error) {
	v, err := s.Newest(ctx)
	if err != nil {
		return nil, err
	}
	f := s.Facts()
	return (&planner{now: time.Now(), v: v, f: &f}).planRows(), nil
}

func (p *planner) planRows() (rows []PlanRow) {
	for _, g := range p.v.Groups {
		if g.Moves() && g.State == Formed {
			rows = append(rows, p.movingRows(g)...)
		}
	}
	round, status := p.outlook()
	for _, m := range p.f.plan(p.now, p.v, round) {
		rows = append(rows, PlanRow{
			Kind: m.Kind.String(), Group: m.Group, From: m.From, To: m.To, Bytes: m.Bytes,
			FromLoad: m.FromLoad.String(), ToLoad: m.ToLoad.String(), Reason: m.Why(), Status: status,
		})
	}
	if len(rows) == 0 {
		return []PlanRow{{Kind: "none", Reason: p.whyEmpty(), Status: p.switchedOff()}}
	}
	return rows
}

// movingRows pairs the hosts that a group has yet to leave with those that it goes to.
func (p *planner) movingRows(g Group) (rows []PlanRow) {
	leaves := slices.DeleteFunc(g.Data(), g.Move.to)
	for _, n := range g.Move.Hosts {
		if m, there := g.at(n); (!there || m.Joining) && len(rows) < len(leaves) {
			rows = append(rows, PlanRow{
				Kind: balance.Replica.String(), Group: g.ID, From: leaves[len(rows)].Dnode, To: n, Bytes: p.f.weigh(p.v, g).Bytes,
				Reason: g.Move.Reason, Status: fmt.Sprintf("under way: transaction %d", g.Move.Number),
			})
		}
	}
	return rows
}

// outlook is the round whose plan is shown, and what becomes of it.
func (p *planner) outlook() (Round, string) {
	round, unrest := p.v.Balance.Round, p.unrest()
	begin, wait, due := p.nextRound()
	switch off := p.switchedOff(); {
	case round.Number != 0:
	case off != "":
		return Round{Since: p.now}, "only by BALANCE VGROUP: " + off
	case due:
		round = Round{Since: p.now, Scope: begin.Scope, Reason: begin.Reason}
	case unrest != "":
		round = Round{Since: p.now}
	default:
		return Round{Since: p.now}, "only by BALANCE VGROUP: it gains little, or these replicas have just moved"
	}
	switch wait = wait.Round(time.Second); {
	case unrest != "":
		return round, "waits: " + unrest
	case round.Number != 0 || wait <= 0:
		return round, "next"
	case p.f.Balance.recent(p.now, p.v.Balance.Stopped):
		return round, fmt.Sprintf("in %s, or by BALANCE VGROUP; stopped as %s", wait, p.v.Balance.Why)
	}
	return round, fmt.Sprintf("in %s, or by BALANCE VGROUP", wait)
}

func (p *planner) whyEmpty() string {
	hosts := p.v.holders()
	if len(hosts) < balance.LeastHosts {
		return tooFewHosts
	}
	var loads []string
	for _, n := range hosts {
		if p.v.Drained(n) {
			return fmt.Sprintf("dnode %d is drained, and holds nothing that has another place", n)
		}
		load := fmt.Sprintf("dnode %d %.0f%%", n, 100*p.layout().Load(n))
		if !p.f.disk(n).Takes(0) {
			load += " (no room)"
		}
		loads = append(loads, load)
	}
	return "no move makes the load more even: " + strings.Join(loads, ", ")
}
