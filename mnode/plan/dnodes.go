package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file plans the life cycle of a data host (dnode). A host is identified by its "directory", the
// UUID of its data directory, and not by its address.
//
//	event                                  handled by
//	it reports from a new address          updateEndPoints
//	RESTORE DNODE, after a lost disk       restoreDnodes
//	DROP DNODE                             dropDnodes
//	offline longer than offlineThreshold   trackOfflineDnodes
//
// Invariant: a dnode is removed only after reconcileMembers has moved all its replicas away (an
// evacuation). The code only reads the metadata (View) and the master's observations (Facts).

// updateEndPoints records address changes. A dnode is identified by its directory, not by its address
// (R31). An address that another member still reports from is not reassigned.
func (p *planner) updateEndPoints() {
	for _, d := range p.view.Dnodes {
		r, ok := p.facts.FreshReport(p.now, d.ID)
		if !ok || d.Dropped || r.UUID != d.UUID || r.EndPoint == "" || r.EndPoint == d.EndPoint {
			continue
		}
		if _, taken := p.facts.ConfirmedAt(p.now, p.view, r.EndPoint); !taken {
			p.addAction(Propose{command.MoveDnode{UUID: d.UUID, EndPoint: r.EndPoint}})
		}
	}
}

// restoreDnodes adds a task for each dnode that is waiting for a new directory. If the old
// directory returns, it cancels the restore, because that directory has the data.
func (p *planner) restoreDnodes() {
	for _, d := range p.view.CurrentDnodes() {
		if !d.Restoring {
			continue
		}
		if r, ok := p.facts.FreshReport(p.now, d.ID); ok && r.UUID == d.UUID && p.facts.Linked[d.UUID] {
			p.addAction(Propose{command.KeepDnode{Dnode: d.ID}})
			continue
		}
		p.tasks = append(p.tasks, Task{
			Dnode:   d.ID,
			What:    TaskRestore,
			Waiting: "waiting for a host with an empty directory to report from " + d.EndPoint,
		})
	}
}

// dropDnodes completes the drop of every dnode that no longer belongs to any group.
func (p *planner) dropDnodes() {
	for _, d := range p.view.Dnodes {
		if !d.Dropping {
			continue
		}
		if g, busy := p.view.GroupOn(d.ID); busy {
			p.tasks = append(p.tasks, Task{
				Group:   g,
				Dnode:   d.ID,
				What:    taskDrop,
				Waiting: fmt.Sprintf("dnode %d is still a member of group %d", d.ID, g),
			})
			continue
		}
		p.addAction(Propose{command.RemoveDnode{Dnode: d.ID}})
	}
}

// Names of the tasks that concern a dnode.
const (
	TaskRestore = "restore dnode"
	taskDrop    = "drop dnode"
	TaskRemove  = "remove dnode"
)

const (
	// offlineTimeout is the silence after which a dnode is marked offline. It outlasts a restart.
	offlineTimeout = time.Minute
	// minSilence is how long the current master must itself have had no report from a dnode before it
	// removes it. Unlike Dnode.OfflineSince, this uses the monotonic clock, so a clock jump cannot
	// shorten it. Each new master waits again, so it is capped at a tenth of offlineThreshold.
	minSilence = time.Hour
)

// trackOfflineDnodes records when dnodes go offline and removes those that stay offline:
//
//  1. After offlineTimeout without a report, it sets Dnode.OfflineSince. A report clears it.
//  2. Once OfflineSince is older than offlineThreshold, the dnode is due for removal.
//  3. removeOverdue drops it once this master has itself had no report for minSilence.
func (p *planner) trackOfflineDnodes() {
	threshold := p.facts.OfflineThreshold
	for _, d := range p.view.CurrentDnodes() {
		if d.UUID.IsZero() || d.Dropping || threshold <= 0 {
			continue
		}

		silent := p.facts.SilenceOf(p.now, d)
		_, fresh := p.facts.FreshReport(p.now, d.ID)
		switch {
		case fresh && !d.OfflineSince.IsZero():
			p.addAction(Propose{command.MarkOffline{Dnode: d.ID}}) // a zero Since clears the mark
		case fresh || silent <= min(offlineTimeout, threshold/2):
		case d.OfflineSince.IsZero():
			p.addAction(Propose{command.MarkOffline{Dnode: d.ID, Since: p.now.Add(-silent).UTC()}})
		case p.now.Sub(d.OfflineSince) > threshold && !d.Restoring:
			p.removeOverdue(d, silent)
		}
	}
}

// removeOverdue drops a dnode that has been offline for too long. If its replicas cannot be rebuilt
// elsewhere, it remains a member and an operator must intervene.
func (p *planner) removeOverdue(d meta.Dnode, silent time.Duration) {
	if why := p.removalBlocker(d); why != "" {
		p.tasks = append(p.tasks, Task{Dnode: d.ID, What: TaskRemove, Waiting: why})
		return
	}
	if silent > min(minSilence, p.facts.OfflineThreshold/10) {
		p.addAction(Propose{command.DropDnode{Dnode: d.ID, Overdue: true}})
	}
}

// removalBlocker returns the reason the replicas of d cannot be rebuilt elsewhere, or "" if they can.
func (p *planner) removalBlocker(d meta.Dnode) string {
	others, inSite := 0, false
	for _, x := range p.view.CurrentDnodes() {
		if x.ID != d.ID && p.facts.readyForVoters(p.now, x) {
			others++
			inSite = inSite || x.Labels.Site == d.Labels.Site
		}
	}

	if sites := p.view.Sites(); len(sites) >= 2 && slices.Contains(sites, d.Labels.Site) && !inSite {
		return "no other host of its site is available to hold its replicas"
	}
	if others < 2 {
		return "fewer than two other hosts are available to hold its replicas"
	}

	for _, g := range p.view.Groups {
		m, on := g.MemberOnDnode(d.ID)
		if !on || m.Leaving || g.State == meta.Dropping {
			continue
		}
		if others < p.view.DesiredReplicas(g) {
			return fmt.Sprintf("its replica of vgroup %d cannot be moved to another host", g.ID)
		}
		if _, _, led := p.facts.leader(p.now, p.view, g); !led {
			return noLeaderMessage(p.view, g.ID) + " without it"
		}
	}

	if command.CheckDroppable(p.view, d) != nil {
		return "too few hosts would remain for the REPLICA setting of a database"
	}
	return ""
}

// A healthy dnode that is being dropped is evacuated at the same throttled rate as balancing. The
// throttle does not apply to a group with a missing replica or an offline host.

const evacuationThrottledReason = "vgroups are moved off a healthy dnode one at a time, with a pause after each"

// throttledEvacuation reports whether a vgroup has all target replicas and needs another only because a
// dnode is being dropped.
func (p *planner) throttledEvacuation(g meta.Group, target int) bool {
	lacking := func(m meta.Member) bool { return m.Joining || p.view.DirectoryLost(m) || !p.reachable(m) }
	return needsEvacuation(p.view, g) && len(g.DataMembers()) >= target && !slices.ContainsFunc(g.DataMembers(), lacking)
}

// tryStartEvacuation reports whether a throttled evacuation may start its move now. Only the first
// call in each plan can return true.
func (p *planner) tryStartEvacuation() bool {
	first := !p.evacuationTried
	p.evacuationTried = true
	return first && !p.facts.evacuating(p.now, p.view) && !p.facts.Balance.inMovePause(p.now)
}

// needsEvacuation reports whether a vgroup has a replica on a dnode that is being dropped.
func needsEvacuation(v *meta.View, g meta.Group) bool {
	return g.ID != id.Mnode && g.State != meta.Dropping && slices.ContainsFunc(g.DataMembers(), func(m meta.Member) bool {
		d, _ := v.Dnode(m.Dnode)
		return d.Dropping
	})
}
