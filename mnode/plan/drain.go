package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file shows the progress of a drain. The leaders leave a drained host or site by themselves (R44
// in docs/internals/quorum.md), except on a host of release 0.1.0, which needs a request. The code
// only reads the metadata (View) and the master's observations (Facts).

const (
	taskDrain = "drain dnode"
	// drainRetryInterval is the minimum interval between leader transfers of one group during a drain.
	// Each attempt stalls the group's writes.
	drainRetryInterval = 5 * time.Second
)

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
		to := slices.IndexFunc(members, func(m meta.Member) bool { return p.canTakeOver(report, m) })
		needsRequest := !p.facts.Hosts[from.ID].Report.Level.Has(level.Second)
		if to < 0 || report.Arbitrator > consensus.ArbitratorIdle { // engaged or releasing
			task.Waiting = fmt.Sprintf("no other replica is in sync on a healthy host: run tnode safe %s for details", p.view.Drain.Argument())
		} else if needsRequest && p.now.Sub(p.facts.TransferRequestedAt[g.ID]) >= drainRetryInterval {
			p.addAction(Transfer{Group: g.ID, Leader: from.UUID, To: members[to].Replica})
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
