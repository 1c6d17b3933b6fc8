package mnode

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
)

// giveUpAfter is how long a group waits for a host that it is on its way to. A restart is
// shorter.
const giveUpAfter = time.Minute

const taskMove = "move vgroup"

// move takes a group a step nearer to where it is to be. All its steps are one task.
func (p *planner) move(g Group) {
	before := len(p.tasks)
	if failure, lasting := p.hopeless(g); failure != "" {
		p.do(Decide{EndMove{Group: g.ID, Number: g.Move.Number, Failure: failure, Lasting: lasting}})
	} else if !p.v.steady(g) || len(g.Data()) != len(g.Move.Hosts) || !p.nextHost(g) {
		p.members(g)
	}
	task := Task{ID: g.Move.Number, Group: g.ID, What: taskMove}
	for _, step := range p.tasks[before:] {
		task.Waiting, task.NoRoom = cmp.Or(task.Waiting, step.Waiting), task.NoRoom || step.NoRoom
	}
	p.tasks = append(p.tasks[:before], task)
}

// nextHost lets one more replica join, or ends a move that has arrived. It reports whether
// it could.
func (p *planner) nextHost(g Group) bool {
	for _, n := range g.Move.Hosts {
		if _, there := g.at(n); there {
			continue
		}
		d, _ := p.v.Dnode(n)
		if !p.free(g, d) {
			p.task(g, taskMove, "dnode %d is not ready", n)
			return false
		}
		p.do(Decide{AddMember{Group: g.ID, Dnode: n, UUID: d.UUID, As: g.NextReplica}})
		return true
	}
	p.do(Decide{EndMove{Group: g.ID, Number: g.Move.Number}})
	return true
}

// hopeless says why a move is to be called off; empty: it is not. The failure is lasting if
// the balancer would not learn of it in another way.
func (p *planner) hopeless(g Group) (failure string, lasting bool) {
	if n := p.v.wanted(g); n != 0 && n != len(g.Move.Hosts) {
		return fmt.Sprintf("its database has REPLICA %d now", n), false
	}
	for _, n := range g.Move.Hosts {
		d, _ := p.v.Dnode(n)
		m, there := g.On(d.UUID)
		r := p.f.Hosts[n].Report
		line, _ := r.Group(g.ID)
		switch {
		case !d.holds():
			return fmt.Sprintf("dnode %d is being dropped", n), false
		case p.v.Drained(n) && (!there || m.Joining):
			return fmt.Sprintf("dnode %d is drained", n), false
		case p.f.silent(p.now, d) > giveUpAfter:
			return fmt.Sprintf("dnode %d has been silent for a minute", n), false
		case m.Joining && p.f.disk(n).Full(0):
			return fmt.Sprintf("the disk of dnode %d is more than %d%% full", n, balance.FullPercent), true
		case m.Joining && p.answers(m) && !p.confirmed(g, m) && p.now.Sub(m.Created).Abs() > giveUpAfter:
			return fmt.Sprintf("the new replica on dnode %d does not run: %s", n, cmp.Or(line.Fault, "see the log there")), true
		}
	}
	return "", false
}

// sound reports whether the voters that stay have everything: a good replica is not given
// up for the sake of a move while another one is behind (M2).
func (p *planner) sound(g Group, line GroupReport, keep []Member) bool {
	i := slices.IndexFunc(keep, func(m Member) bool { return !m.Joining && (!p.answers(m) || !inSync(line, m)) })
	if i >= 0 {
		p.task(g, taskMove, "the replica on dnode %d, which stays, is not in sync", keep[i].Dnode)
	}
	return i < 0
}
