package plan

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file shows the progress of a drain. The leaders leave a drained host or site by themselves (R44
// in docs/internals/quorum.md). The code
// only reads the metadata (View) and the master's observations (Facts).

const taskDrain = "drain dnode"

// drain adds a task for each group that a drained dnode still leads. The dnode remains a voter, so it
// can still take over from a failed host.
func (p *planner) drain() {
	if p.view.Drain.Dnode == 0 && p.view.Drain.Site == "" {
		return
	}

	for _, g := range p.view.Groups {
		report, from, led := p.facts.leader(p.now, p.view, g)
		members := g.DataMembers()
		if !led || g.State != meta.Formed || !p.view.Drained(from.ID) || len(members) < 2 {
			continue
		}

		task := Task{Group: g.ID, Dnode: p.view.Drain.Dnode, What: taskDrain, Waiting: "waiting for another replica to become master"}
		hasSuccessor := slices.ContainsFunc(members, func(m meta.Member) bool { return p.canTakeOver(report, m) })
		if !hasSuccessor || report.Arbitrator > consensus.ArbitratorIdle { // engaged or releasing
			task.Waiting = fmt.Sprintf("no other replica is in sync on a healthy host: run tnode safe %s for details",
				p.view.Drain.Argument())
		}
		p.tasks = append(p.tasks, task)
	}
}

// canTakeOver reports whether m can take over leadership and keep it.
func (p *planner) canTakeOver(report GroupReport, m meta.Member) bool {
	d, _ := p.view.Dnode(m.Dnode)
	badDisk := slices.ContainsFunc(p.facts.Hosts[d.ID].Report.Findings, alarm.ShouldNotLead.In)
	return inSync(report, m) && p.reachable(m) && p.facts.readyForVoters(p.now, d) && !badDisk && !p.view.Drained(d.ID)
}
