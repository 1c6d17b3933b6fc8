package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands that record the life cycle of a Raft group and of its members.
//
//	group:   Creating ── FormGroup ──▶ Formed ──▶ Dropping ── RemoveGroup ──▶ deleted
//	member:  AddMember ──▶ joining ── SetVoters ──▶ voter ── SetVoters ──▶ leaving
//
// ForgetMember deletes a member that is joining or leaving. These commands change only the View;
// the Raft configuration is changed separately (mnode/plan/members.go). Group IDs, and the replica
// IDs of a group, are never reused. A witness is the arbitrator's membership in a group.
// A group is formed once every member has created its replica; until then it accepts no writes. Its
// Epoch is the log index of its creation, and its Founders are its initial members.

// Placement is decided before a command is proposed. A command that creates vgroups lists their
// hosts, which the master chooses with package balance. apply only checks that those hosts are
// still valid, so replicas that run different versions cannot diverge.

// ErrStalePlacement rejects a placement that is no longer valid. The master chooses again and retries with
// the same Request, so clients never see this error.
var ErrStalePlacement = meta.Errorf(1, "a host chosen for a vgroup is no longer eligible")

// validPlacement reports whether every host list in places has between one and replicas distinct
// hosts, all of which may hold replicas.
func validPlacement(v *meta.View, places [][]id.Host, replicas int) bool {
	return !slices.ContainsFunc(places, func(hosts []id.Host) bool {
		different := slices.Compact(slices.Sorted(slices.Values(hosts)))
		return len(hosts) < 1 || len(hosts) > replicas || len(different) < len(hosts) ||
			slices.ContainsFunc(hosts, func(n id.Host) bool { d, ok := v.Dnode(n); return !ok || !d.CanHoldReplicas() })
	})
}

// addGroup adds the initial record of a vgroup to v (R40 in docs/internals/quorum.md). If
// arbitrated is set and the cluster has an arbitrator, an even number of data replicas gets it as a
// further voter (R7).
func addGroup(v *meta.View, database string, hosts []id.Host, arbitrated bool, now time.Time) id.Group {
	g := meta.Group{ID: v.NextGroup, Database: database, State: meta.Creating, Epoch: uint64(v.Index), NextReplica: 1}
	v.NextGroup++
	for _, n := range hosts {
		d, _ := v.Dnode(n)
		g.Members = append(g.Members, meta.Member{Replica: g.NextReplica, Dnode: n, UUID: d.UUID, Created: now})
		g.NextReplica++
	}

	if len(hosts)%2 == 0 && arbitrated && v.Arbitrator.EndPoint != "" {
		g.Members = append(g.Members, meta.Member{Replica: g.NextReplica, UUID: v.Arbitrator.UUID, Witness: true, Created: now})
		g.NextReplica++
	}

	g.Founders = slices.Clone(g.Members)
	v.Groups = append(v.Groups, g)
	return g.ID
}

// PlaceGroup replaces a vgroup that was never formed, and is therefore empty, with a new one
// on Hosts. Unarbitrated omits the witness, for use when the arbitrator is unreachable.
type PlaceGroup struct {
	Group        id.Group
	Epoch        uint64
	Hosts        []id.Host `json:",omitempty"`
	Unarbitrated bool      `json:",omitempty"`
}

func (c PlaceGroup) apply(v *meta.View, now time.Time) meta.Result {
	old := mutableGroup(v, c.Group)
	if old == nil || old.Epoch != c.Epoch || old.State != meta.Creating {
		return Reject(errcode.NoVgroup, "Vgroup does not exist: %d of epoch %d is not being created", c.Group, c.Epoch)
	}
	if len(v.Groups) >= maxGroups {
		return Reject(errcode.Options, "Invalid database options: too many vgroups")
	}
	db := mutableDatabase(v, old.Database)
	if !validPlacement(v, [][]id.Host{c.Hosts}, db.Options.Replica) {
		return meta.Result{Err: ErrStalePlacement}
	}

	old.State, old.DropIndex = meta.Dropping, uint64(v.Index)
	n := addGroup(v, db.Name, c.Hosts, !c.Unarbitrated, now)
	vgroups := db.Siblings(c.Group)
	vgroups[slices.Index(vgroups, c.Group)] = n // keep the shard position
	return meta.Result{Number: uint64(n)}
}

// dropGroups marks the vgroups of db as Dropping, so that the hosts remove their replicas.
func dropGroups(v *meta.View, db meta.Database) {
	for _, n := range db.Groups {
		g := mutableGroup(v, n)
		g.State, g.DropIndex = meta.Dropping, uint64(v.Index)
	}
}

// FormGroup records that every member has confirmed its replica (R40).
type FormGroup struct {
	Group id.Group
	Epoch uint64
}

func (c FormGroup) apply(v *meta.View, _ time.Time) meta.Result {
	g := mutableGroup(v, c.Group)
	switch {
	case g == nil || g.Epoch != c.Epoch || g.State == meta.Dropping:
		return Reject(errcode.NoVgroup, "Vgroup does not exist: %d of epoch %d", c.Group, c.Epoch)
	case slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.UUID.IsZero() }):
		return Reject(errcode.Conflict, "vgroup %d: the arbitrator has never responded", c.Group)
	}

	g.State = meta.Formed
	if db := mutableDatabase(v, g.Database); db != nil {
		db.Ready = !slices.ContainsFunc(db.Groups, func(n id.Group) bool { return mutableGroup(v, n).State != meta.Formed })
	}
	return meta.Result{}
}

// RemoveGroup deletes a group after every member has removed its replica.
type RemoveGroup struct {
	Group id.Group
	Epoch uint64
}

func (c RemoveGroup) apply(v *meta.View, _ time.Time) meta.Result {
	g := mutableGroup(v, c.Group)
	if g == nil || g.Epoch != c.Epoch || g.State != meta.Dropping {
		return Reject(errcode.NoVgroup, "Vgroup does not exist: %d is not being dropped", c.Group)
	}

	deferRetirement(v, g.ID, g.Members...)
	v.Groups = slices.DeleteFunc(v.Groups, func(x meta.Group) bool { return x.ID == c.Group })
	pruneFormerArbitrators(v)
	return meta.Result{}
}

// AddMember allocates a replica ID and binds it to the data directory UUID (R38). If Dnode is zero, the
// member is the arbitrator. As is the expected replica ID. If that ID is already allocated,
// the command is rejected: it was planned from a stale View that lacked a member.
type AddMember struct {
	Group id.Group
	Dnode id.Host
	UUID  id.UUID
	As    id.Replica `json:",omitempty"` // zero, in old logs: any
}

func (c AddMember) apply(v *meta.View, now time.Time) meta.Result {
	g := mutableGroup(v, c.Group)
	if g == nil || g.State != meta.Formed {
		return Reject(errcode.NoVgroup, "Vgroup does not exist: %d", c.Group)
	}

	witness := c.Dnode == 0
	for _, m := range g.Members {
		if m.Witness == witness && m.UUID == c.UUID && !m.Leaving {
			return meta.Result{Number: uint64(m.Replica)} // duplicate command
		}
	}

	d, known := v.Dnode(c.Dnode)
	switch {
	case c.As != 0 && c.As != g.NextReplica:
		return Reject(errcode.Conflict, "group %d: replica %d is already assigned to another member", c.Group, c.As)
	case c.UUID.IsZero(), witness && c.UUID != v.Arbitrator.UUID:
		return Reject(errcode.Conflict, "group %d: this is not the arbitrator's directory", c.Group)
	case !witness && (!known || d.Dropped || d.Dropping || d.UUID != c.UUID):
		return Reject(errcode.NoDnode, "Dnode does not exist: %d", c.Dnode)
	case !witness && slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Dnode == c.Dnode && !v.DirectoryLost(m) }):
		return Reject(errcode.Conflict, "dnode %d has a replica of group %d", c.Dnode, c.Group)
	}

	m := meta.Member{
		Replica: g.NextReplica,
		Dnode:   c.Dnode,
		UUID:    c.UUID,
		Witness: witness,
		Joining: true,
		Learner: d.Learner,
		Created: now,
	}
	g.NextReplica++
	g.Members = append(g.Members, m)
	return meta.Result{Number: uint64(m.Replica)}
}

// SetVoters records the voters of a group after Raft has applied a membership change.
// Former voters are marked as leaving.
type SetVoters struct {
	Group  id.Group
	Voters []id.Replica
}

func (c SetVoters) apply(v *meta.View, _ time.Time) meta.Result {
	g := mutableGroup(v, c.Group)
	if g == nil || g.State != meta.Formed {
		return Reject(errcode.NoVgroup, "Vgroup does not exist: %d", c.Group)
	}
	for _, r := range c.Voters {
		if !slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Replica == r && !m.Leaving }) {
			return Reject(errcode.Conflict, "group %d has no replica %d", c.Group, r)
		}
	}
	if !slices.ContainsFunc(g.Members, func(m meta.Member) bool { return !m.Witness && slices.Contains(c.Voters, m.Replica) }) {
		return Reject(errcode.Conflict, "group %d needs a data replica", c.Group)
	}

	for i := range g.Members {
		m := &g.Members[i]
		switch votes := slices.Contains(c.Voters, m.Replica); {
		case votes:
			m.Joining, m.Learner = false, false
		case !m.Joining:
			m.Leaving = true
		}
	}
	return meta.Result{}
}

// ForgetMember deletes a member that has left its group or never became a voter.
type ForgetMember struct {
	Group   id.Group
	Replica id.Replica
}

func (c ForgetMember) apply(v *meta.View, _ time.Time) meta.Result {
	g := mutableGroup(v, c.Group)
	if g == nil {
		return Reject(errcode.NoVgroup, "Vgroup does not exist: %d", c.Group)
	}

	i := slices.IndexFunc(g.Members, func(m meta.Member) bool { return m.Replica == c.Replica })
	if i < 0 {
		return meta.Result{} // duplicate command
	}
	if m := g.Members[i]; !m.Leaving && !m.Joining {
		return Reject(errcode.Conflict, "replica %d of group %d is a voter", c.Replica, c.Group)
	}

	deferRetirement(v, g.ID, g.Members[i])
	g.Members = slices.Delete(g.Members, i, i+1)
	pruneFormerArbitrators(v)
	return meta.Result{}
}
