package plan

import (
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds Next, which calls each planning step in turn. The steps are methods of planner,
// grouped in files by subject. A planner lives for one call and needs no lock. It only reads the
// View (the replicated metadata) and the Facts (the hosts' reports and the results of earlier actions).
// It appends actions, which the mnode master executes, and tasks, which SHOW TRANSACTIONS displays.

// planner accumulates the actions and tasks of one call to Next.
type planner struct {
	now     time.Time
	view    *meta.View
	facts   *Facts
	placed  *balance.Layout // host loads including this plan's placements; nil until needed
	actions []Action
	tasks   []Task

	evacuationTried bool // this plan has used its one attempt to move a replica off a dnode being dropped
}

// Next returns the next actions for all unfinished work, and tasks that describe that work. It is a
// pure function of its arguments, so a new master can resume the work of the previous one.
func Next(now time.Time, v *meta.View, f *Facts) ([]Action, []Task) {
	if v.Cluster.ID == 0 {
		return nil, nil
	}

	p := &planner{now: now, view: v, facts: f}
	p.updateArbitrator()
	p.updateEndPoints()
	p.restoreDnodes()
	p.adoptLabels()

	for _, g := range v.Groups {
		switch g.State {
		case meta.Creating:
			p.createGroup(g)
		case meta.Dropping:
			p.dropGroup(g)
		case meta.Formed:
			if g.IsMoving() {
				p.move(g)
			} else {
				p.reconcileMembers(g)
			}
		}
	}

	p.planDefinitions()
	p.planSplits()
	p.expireAttempts()
	p.retryJobs()
	p.numberJobs()

	p.dropDnodes()
	p.drain()
	p.spread()
	p.switchover()

	p.recordFailovers()
	p.trackOfflineDnodes()
	p.finishSecretChange()
	p.raiseLevel()
	p.balance()
	return p.actions, p.tasks
}

func (p *planner) addAction(a Action) { p.actions = append(p.actions, a) }

// addTask adds a task about g. waiting is the format of the reason it is blocked, or empty.
func (p *planner) addTask(g meta.Group, what, waiting string, args ...any) {
	p.tasks = append(p.tasks, Task{Group: g.ID, What: what, Waiting: fmt.Sprintf(waiting, args...)})
}

// layout returns the load of each dnode, including the placements of this plan. It is computed
// lazily, because most plans place nothing.
func (p *planner) layout() *balance.Layout {
	if p.placed == nil {
		p.placed = p.facts.layout(p.view)
	}
	return p.placed
}
