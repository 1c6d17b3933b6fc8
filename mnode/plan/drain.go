package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file moves the leaders off a drained host or site, so that an operator can switch it off without
// causing an election. It moves no replicas. Leadership goes only to an in-sync replica on a healthy
// host; if there is none, a task shows the operator why the drain is waiting. The code only reads the
// metadata (View) and the master's observations (Facts).

const (
	taskDrain = "drain dnode"
	// drainRetryInterval is the minimum interval between leader transfers of one group during a drain.
	// Each attempt stalls the group's writes.
	drainRetryInterval = 5 * time.Second
)

// drain transfers leadership away from a drained dnode, regardless of the balance setting. The
// dnode remains a voter, so it can still take over from a failed host.
func (p *planner) drain() {
	if p.view.Drain.Dnode == 0 && p.view.Drain.Site == "" {
		return
	}
	leads := map[id.Host]int{}
	var ledByDrained []meta.Group
	for _, g := range p.view.Groups {
		if _, d, led := p.facts.leader(p.now, p.view, g); led && g.State == meta.Formed {
			leads[d.ID]++
			if p.view.Drained(d.ID) {
				ledByDrained = append(ledByDrained, g)
			}
		}
	}
	for _, g := range ledByDrained {
		if len(g.DataMembers()) > 1 {
			p.tasks = append(p.tasks, Task{Group: g.ID, Dnode: p.view.Drain.Dnode, What: taskDrain, Waiting: p.transferFromDrained(g, leads)})
		}
		if g.ID == id.Mnode && len(g.DataMembers()) > 1 && len(p.view.EligibleHosts()) <= 2 {
			return // move the mnode first, or the other groups would return to its host (R44)
		}
	}
}

// transferFromDrained transfers leadership of g to the eligible host with the lowest leader rank,
// and among those to the one that leads the fewest groups. leads has those counts, and is updated.
// It returns the wait reason for the task.
func (p *planner) transferFromDrained(g meta.Group, leads map[id.Host]int) (waiting string) {
	report, from, _ := p.facts.leader(p.now, p.view, g)
	eligible := slices.DeleteFunc(g.DataMembers(), func(m meta.Member) bool { return m.Dnode == from.ID || !p.canTakeOver(report, m) })
	if len(eligible) == 0 || report.Arbitrator > consensus.ArbitratorIdle { // engaged or releasing
		return fmt.Sprintf("no other replica is in sync on a healthy host: run tnode safe %s for details", p.view.Drain.Argument())
	}
	to := slices.MinFunc(eligible, func(a, b meta.Member) int {
		return cmp.Or(p.leaderRank(a)-p.leaderRank(b), leads[a.Dnode]-leads[b.Dnode])
	})
	leads[to.Dnode]++
	if p.now.Sub(p.facts.TransferRequestedAt[g.ID]) >= drainRetryInterval {
		p.addAction(Transfer{Group: g.ID, Leader: from.UUID, To: to.Replica})
	}
	return fmt.Sprintf("waiting for dnode %d to become master", to.Dnode)
}

func (p *planner) leaderRank(m meta.Member) int {
	d, _ := p.view.Dnode(m.Dnode)
	return p.view.LeaderRank(d)
}

// canTakeOver reports whether m can take over leadership and keep it.
func (p *planner) canTakeOver(report GroupReport, m meta.Member) bool {
	d, _ := p.view.Dnode(m.Dnode)
	badDisk := slices.ContainsFunc(p.facts.Hosts[d.ID].Report.Findings, alarm.Finding.IsDiskFailure)
	return inSync(report, m) && p.reachable(m) && p.facts.readyForVoters(p.now, d) && !badDisk && !p.view.Drained(d.ID)
}
