package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file carries out a move ([meta.Move]), which takes the replicas of one group to other hosts.
// An operator, the balancer or planner.spread has stored the target hosts in the metadata (View). Each
// plan compares them with the group's members to find the next step, so the file keeps no state.
// p.facts holds the master's unreplicated observations, such as the hosts' latest reports.
//
// Invariant: replicas are replaced one at a time, and each leaves only after its replacement has
// caught up. A move therefore never reduces redundancy.

// newReplicaTimeout is how long a group waits for the host of a new replica. It outlasts a restart.
const newReplicaTimeout = time.Minute

const taskMove = string(meta.JobMove)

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
	if site := p.vacatedSite(g, g.Move.Hosts); site != "" {
		return fmt.Sprintf("site %s would lose its last replica", site), true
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
		case p.facts.SilenceOf(p.now, d) > newReplicaTimeout:
			return fmt.Sprintf("dnode %d has been unreachable for a minute", n), false
		case m.Joining && p.facts.disk(n).Full(0):
			return fmt.Sprintf("the disk of dnode %d is more than %d%% full", n, balance.FullPercent), true
		case m.Joining && p.reachable(m) && !p.replicaRunning(g, m) && p.now.Sub(m.Created).Abs() > newReplicaTimeout:
			return fmt.Sprintf("the new replica on dnode %d is not running: %s", n, cmp.Or(report.Fault, "see the log of that host")), true
		case p.facts.downFor(p.now, d) > newReplicaTimeout:
			return fmt.Sprintf("dnode %d has been unable to write for a minute", n), true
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
