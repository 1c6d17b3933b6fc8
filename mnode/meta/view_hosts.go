package meta

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds the queries of a View about data hosts (dnodes) and the replicas on them. A
// "directory" is a host's identity: the UUID of its data directory. The queries only read the View,
// so they are safe for concurrent use.

// DataHosts returns the number of dnodes that have joined and have not been dropped.
func (v *View) DataHosts() int {
	return len(slices.DeleteFunc(v.CurrentDnodes(), func(d Dnode) bool { return d.UUID.IsZero() }))
}

// EligibleHosts returns the dnodes that may hold replicas.
func (v *View) EligibleHosts() []id.Host {
	var hosts []id.Host
	for _, d := range v.Dnodes {
		if d.CanHoldReplicas() {
			hosts = append(hosts, d.ID)
		}
	}
	return hosts
}

// DefaultReplica returns the number of replicas for a database that does not choose one. Offline hosts
// count. A majority must outlive any one machine, so two replicas need an arbitrator as their third vote.
func (v *View) DefaultReplica() int {
	most := 3
	if v.Arbitrator.EndPoint != "" {
		most = 2
	}
	return max(1, min(len(v.EligibleHosts()), most))
}

// Drained reports whether dnode n, or the arbitrator if n is zero, is drained.
func (v *View) Drained(n id.Host) bool {
	if v.Drain.Site != "" {
		return v.SiteOf(n) == v.Drain.Site
	}
	return v.Drain != Drain{} && v.Drain.Dnode == n
}

// GroupOn returns a group that has a member on dnode n.
func (v *View) GroupOn(n id.Host) (id.Group, bool) {
	for _, g := range v.Groups {
		if _, ok := g.MemberOnDnode(n); ok {
			return g.ID, true
		}
	}
	return 0, false
}

// Vnodes returns the number of vgroup replicas on a dnode, including those in the trash.
func (v *View) Vnodes(n id.Host) int { return v.ReplicaCounts()[n] }

// ReplicaCounts returns the number of vgroup replicas on each dnode.
func (v *View) ReplicaCounts() map[id.Host]int {
	load := map[id.Host]int{}
	for _, g := range v.Groups {
		if g.State == Dropping || g.ID == id.Mnode {
			continue
		}
		for _, m := range g.DataMembers() {
			load[m.Dnode]++
		}
	}
	return load
}

// NeedsArbitrator reports whether any group has a witness. Groups with an odd number of data
// replicas never cause a connection to the arbitrator.
func (v *View) NeedsArbitrator() bool {
	return slices.ContainsFunc(v.Groups, func(g Group) bool {
		return slices.ContainsFunc(g.Members, func(m Member) bool { return m.Witness })
	})
}

// HasReplaced reports whether u is a former arbitrator that has lost its vote in every group.
func (v *View) HasReplaced(u id.UUID) bool {
	isFormer := slices.ContainsFunc(v.Former, func(a Arbitrator) bool { return a.UUID == u })
	mayVote := func(m Member) bool { return m.UUID == u && !m.Leaving }
	return isFormer && !slices.ContainsFunc(v.Groups, func(g Group) bool { return slices.ContainsFunc(g.Members, mayVote) })
}

// DirectoryLost reports whether the directory of a data member is permanently lost, because its dnode was
// dropped or has a different directory, or has abandoned the replica (command.AbandonReplica).
func (v *View) DirectoryLost(m Member) bool {
	d, ok := v.Dnode(m.Dnode)
	return !m.Witness && (!ok || d.Dropped || d.UUID != m.UUID)
}

// HasOtherVoter reports whether g has a data voter on another dnode than n, whose directory is not lost.
func (v *View) HasOtherVoter(g Group, n id.Host) bool {
	return slices.ContainsFunc(g.DataMembers(), func(m Member) bool { return m.Dnode != n && !m.Joining && !v.DirectoryLost(m) })
}

// MustLeave reports whether a data member must leave its group once it has been replaced.
func (v *View) MustLeave(m Member) bool {
	d, _ := v.Dnode(m.Dnode)
	votesOnLearnerHost := d.Learner && !m.Learner
	return !m.Witness && (d.Dropping || votesOnLearnerHost || v.DirectoryLost(m))
}

// DesiredReplicas returns the REPLICA option of the database of g. It returns zero for the mnode
// group, whose size depends on the configuration and on the available hosts.
func (v *View) DesiredReplicas(g Group) int {
	db, _ := v.DatabaseOf(g)
	return db.Options.Replica
}

// MembersStable reports whether g has the desired number of replicas and no pending membership changes.
func (v *View) MembersStable(g Group) bool {
	return g.State == Formed && (g.ID == id.Mnode || len(g.DataMembers()) == v.DesiredReplicas(g)) &&
		!slices.ContainsFunc(g.Members, func(m Member) bool { return m.Changing() || v.MustLeave(m) })
}

// AnyGroupMoving reports whether any group moves.
func (v *View) AnyGroupMoving() bool {
	return slices.ContainsFunc(v.Groups, func(g Group) bool { return g.IsMoving() && g.State == Formed })
}
