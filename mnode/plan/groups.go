package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file plans the creation and the removal of Raft groups. Hosts create and remove their
// replicas on their own when they see the group's state in the View. The planner waits for their
// reports, enrolls or retires the witness (the arbitrator's membership in the group), and then
// proposes the next state.
//
// A group's epoch is the log index of its creation. Reports and commands carry it, so that they are
// not applied to another group with the same ID. A member's UUID identifies its data directory.

// createGroup advances a group from Creating to Formed, the state in which its replicas start to run
// Raft (R40 in docs/internals/quorum.md). First, every data host must report its replica, and the
// arbitrator must have a record of the witness. If a member is unreachable, the group is still
// empty and is replaced by one on the available hosts. reconcileMembers adds missing members later.
func (p *planner) createGroup(g meta.Group) {
	// The witness is retired if the group's ID was used before, in metadata that tnode recover has lost.
	witness, _ := g.Witness()
	retired := p.facts.Retired[Enrollment{g.ID, witness.Replica, witness.UUID}]
	if retired || slices.ContainsFunc(g.Members, p.unavailable) {
		hosts, _ := p.facts.AvailableHosts(p.now, p.view)
		if len(hosts) == 0 {
			p.addTask(g, "create vgroup", "no data host is reachable")
			return
		}
		p.addTask(g, "create vgroup", "")
		p.placeAgain(g, hosts)
		return
	}

	for _, m := range g.Members {
		switch {
		case m.UUID.IsZero():
			p.addTask(g, "create vgroup", "the arbitrator %s has never responded", p.view.Arbitrator.EndPoint)
			return
		case m.Witness && !p.facts.Enrolled[Enrollment{g.ID, m.Replica, m.UUID}]:
			p.enroll(g, "create vgroup", Enrollment{g.ID, m.Replica, m.UUID})
			return
		case !m.Witness && !p.replicaRunning(g, m):
			p.addTask(g, "create vgroup", "waiting for dnode %d to create its replica", m.Dnode)
			return
		}
	}

	p.addTask(g, "create vgroup", "")
	p.addAction(Propose{command.FormGroup{Group: g.ID, Epoch: g.Epoch}})
}

// placeAgain proposes new hosts for a group that was never formed.
func (p *planner) placeAgain(g meta.Group, hosts []id.Host) {
	p.layout().Remove(p.facts.balanceGroup(p.view, g))
	hosts = p.layout().Place(balance.Group{}, p.view.DesiredReplicas(g), candidates(hosts))
	p.addAction(Propose{command.PlaceGroup{Group: g.ID, Epoch: g.Epoch, Hosts: hosts, Unarbitrated: p.mustOmitWitness(g)}})
}

// unavailable reports whether the directory of a new group's member is lost, or its machine is down.
func (p *planner) unavailable(m meta.Member) bool {
	if m.Witness {
		return m.UUID != p.view.Arbitrator.UUID || p.facts.arbitratorSilent(p.now, p.view, m.Created)
	}
	d, _ := p.view.Dnode(m.Dnode)
	return p.lost(m) || p.facts.down(p.now, d)
}

// mustOmitWitness reports whether a new group must start without its witness because the arbitrator is
// unreachable.
func (p *planner) mustOmitWitness(g meta.Group) bool {
	w, has := g.Witness()
	return has && p.facts.arbitratorSilent(p.now, p.view, w.Created)
}

// replicaRunning reports whether the host of m has reported a running replica with the expected ID and
// epoch.
func (p *planner) replicaRunning(g meta.Group, m meta.Member) bool {
	r, ok := p.facts.FreshReport(p.now, m.Dnode)
	if !ok || r.UUID != m.UUID {
		return false
	}
	report, has := r.Group(g.ID)
	return has && report.Self == m.Replica && report.Epoch == g.Epoch && report.Fault == ""
}

// dropGroup removes a dropped group: first its replicas, then the arbitrator's record, then its
// metadata.
func (p *planner) dropGroup(g meta.Group) {
	for _, m := range g.Members {
		if !m.Witness && !p.lost(m) && !p.removed(g, m) {
			p.addTask(g, "drop vgroup", "waiting for dnode %d to remove its replica", m.Dnode)
			return
		}
	}

	for _, m := range g.Members {
		if m.Witness && !p.ensureRetired(g, m) {
			p.addTask(g, "drop vgroup", "waiting for the arbitrator %s to remove its record", p.view.Arbitrator.EndPoint)
			return
		}
	}

	p.addTask(g, "drop vgroup", "")
	p.addAction(Propose{command.RemoveGroup{Group: g.ID, Epoch: g.Epoch}})
}

// lost reports whether there is no point in waiting for the host of m: its directory is lost, or it
// is down and being dropped.
func (p *planner) lost(m meta.Member) bool {
	d, _ := p.view.Dnode(m.Dnode)
	return p.view.DirectoryLost(m) || d.Dropping && p.facts.down(p.now, d)
}

// removed reports whether the host of m has processed the drop of g and no longer has the replica.
func (p *planner) removed(g meta.Group, m meta.Member) bool {
	r, ok := p.facts.FreshReport(p.now, m.Dnode)
	if !ok || r.UUID != m.UUID || uint64(r.Done) < g.DropIndex {
		return false
	}
	_, has := r.Group(g.ID)
	return !has
}
