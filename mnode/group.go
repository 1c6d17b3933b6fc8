package mnode

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines groups and their members. It applies the commands that create and drop
// databases and groups, and those that record membership changes.
//
//	group:   Creating ── FormGroup ──▶ Formed ──▶ Dropping ── RemoveGroup ──▶ deleted
//	member:  AddMember ──▶ joining ── SetVoters ──▶ voter ── SetVoters ──▶ leaving
//
// ForgetMember deletes a member that is joining or leaving. These commands change only the View;
// the Raft configuration is changed separately (plan_members.go). Group IDs, and the replica IDs of
// a group, are never reused.

// GroupState is the stage of a group's life cycle (R40).
type GroupState uint8

// The states of a group. The zero value is the safe one.
const (
	Creating GroupState = iota // members are creating their replicas, which stay passive
	Formed                     // every member has confirmed, so the replicas are active
	Dropping                   // members are removing their replicas
)

func (s GroupState) String() string {
	return [...]string{"creating", "ready", "dropping"}[s]
}

// A Group is one Raft group: the mnode group, or a vgroup, which holds a shard of a database.
type Group struct {
	ID        id.Group
	Database  string // empty for the mnode group
	State     GroupState
	Epoch     uint64 // log index of its creation; distinguishes groups with the same ID (R40)
	DropIndex uint64 `json:"Doomed"` // log index of its drop, zero until then
	Members   []Member
	// Founders is the initial membership. Every replica starts from it, including those that
	// join later.
	Founders    []Member
	NextReplica id.Replica // next unallocated replica ID (R38)
	Move        Move       `json:",omitzero"`
}

// A Member permanently binds a replica ID to a directory (R38).
type Member struct {
	Replica id.Replica
	Dnode   id.Host   `json:",omitzero"` // zero for the arbitrator
	UUID    id.UUID   // zero for an arbitrator that has never responded
	Witness bool      `json:",omitzero"`
	Joining bool      `json:",omitzero"` // allocated, not yet a voter
	Leaving bool      `json:",omitzero"` // no longer a voter; awaiting cleanup
	Created time.Time `json:",omitzero"`
}

// Data returns the members that hold data, without those that are leaving.
func (g Group) Data() []Member {
	return slices.DeleteFunc(slices.Clone(g.Members), func(m Member) bool { return m.Witness || m.Leaving })
}

// hostsOf returns the dnodes of data members.
func hostsOf(members []Member) []id.Host {
	hosts := make([]id.Host, len(members))
	for i, m := range members {
		hosts[i] = m.Dnode
	}
	return hosts
}

// Witness returns the arbitrator's current membership, voting or joining.
func (g Group) Witness() (Member, bool) {
	for i := len(g.Members) - 1; i >= 0; i-- { // newest first: there are two during a replacement
		if m := g.Members[i]; m.Witness && !m.Leaving {
			return m, true
		}
	}
	return Member{}, false
}

// On returns the data member whose directory is u.
func (g Group) On(u id.UUID) (Member, bool) {
	return find(g.Members, func(m Member) bool { return !m.Witness && m.UUID == u })
}

// memberOnDnode returns the data member on dnode n.
func (g Group) memberOnDnode(n id.Host) (Member, bool) {
	return find(g.Members, func(m Member) bool { return !m.Witness && m.Dnode == n })
}

// directoryLost reports whether the directory of a data member is permanently lost, because its dnode was
// dropped or has a different directory.
func (v *View) directoryLost(m Member) bool {
	d, ok := v.Dnode(m.Dnode)
	return !m.Witness && (!ok || d.Dropped || d.UUID != m.UUID)
}

// mustLeave reports whether a data member must leave its group once it has been replaced.
func (v *View) mustLeave(m Member) bool {
	d, _ := v.Dnode(m.Dnode)
	return !m.Witness && (d.Dropping || v.directoryLost(m))
}

// desiredReplicas returns the desired number of data replicas of g. It returns zero for the mnode group; see
// planner.targetReplicas.
func (v *View) desiredReplicas(g Group) int {
	db, _ := v.DatabaseOf(g)
	return db.Options.Replica
}

// check returns an error if the database cannot be created, regardless of placement.
func (c CreateDatabase) check(v *View) error {
	if err := checkDatabaseName(c.Name); err != nil {
		return err
	}
	if err := c.Options.Check(); err != nil {
		return err
	}
	if _, taken := v.Database(c.Name); taken {
		return fail(CodeDatabaseExists, "Database already exists: %s", c.Name)
	}
	if len(v.Databases) >= maxDatabases || len(v.Groups)+c.Options.Vgroups > maxGroups {
		return fail(CodeOptions, "Invalid database options: too many databases or vgroups")
	}
	return checkHostCount(v, c.Options.Replica)
}

// checkHostCount returns an error if the cluster has too few hosts for this number of replicas.
func checkHostCount(v *View, replicas int) error {
	if n := len(v.eligibleHosts()); n < replicas {
		return fail(CodeOutOfDnodes, "more dnodes are needed: %d for REPLICA %d, there are %d", replicas, replicas, n)
	}
	return nil
}

func (c CreateDatabase) apply(v *View, now time.Time) Result {
	if err := c.check(v); err != nil {
		return rejectWith(err)
	}
	db := Database{Name: c.Name, Options: c.Options.canonical(), Created: now, NoReplicate: c.NoReplicate}
	if len(c.Hosts) != db.Options.Vgroups || !validPlacement(v, c.Hosts, db.Options.Replica) {
		return Result{Err: errStale}
	}
	for _, hosts := range c.Hosts {
		db.Groups = append(db.Groups, addGroup(v, c.Name, hosts, true, now))
	}
	if c.Restored { // cluster IDs are random, and vgroup IDs are never reused
		db.RestoreMark = RestoreMark{Restored: true, RestoreID: uint64(v.Cluster.ID) + uint64(db.Groups[0])}
	}
	addDatabase(v, db)
	if c.Owner != "" {
		GrantRights{User: c.Owner, Grant: Grant{Database: c.Name, Read: true, Write: true, Replicate: true}}.apply(v, now)
	}
	return Result{Number: uint64(db.Groups[0])}
}

func addDatabase(v *View, db Database) {
	setDroppedName(v, db.Name, false)
	at, _ := slices.BinarySearchFunc(v.Databases, db.Name, func(d Database, n string) int { return cmp.Compare(d.Name, n) })
	v.Databases = slices.Insert(v.Databases, at, db)
}

func (c PlaceGroup) apply(v *View, now time.Time) Result {
	old := mutableGroup(v, c.Group)
	if old == nil || old.Epoch != c.Epoch || old.State != Creating {
		return reject(CodeNoVgroup, "Vgroup does not exist: %d of epoch %d is not being created", c.Group, c.Epoch)
	}
	if len(v.Groups) >= maxGroups {
		return reject(CodeOptions, "Invalid database options: too many vgroups")
	}
	db := mutableDatabase(v, old.Database)
	if !validPlacement(v, [][]id.Host{c.Hosts}, db.Options.Replica) {
		return Result{Err: errStale}
	}
	old.State, old.DropIndex = Dropping, uint64(v.Index)
	n := addGroup(v, db.Name, c.Hosts, !c.Unarbitrated, now)
	places := db.Siblings(c.Group)
	places[slices.Index(places, c.Group)] = n // keep the shard position
	return Result{Number: uint64(n)}
}

// addGroup adds the initial record of a vgroup to v (R40). If arbitrated is set and the
// cluster has an arbitrator, an even number of data replicas gets it as a further voter (R7).
func addGroup(v *View, database string, hosts []id.Host, arbitrated bool, now time.Time) id.Group {
	g := Group{ID: v.NextGroup, Database: database, State: Creating, Epoch: uint64(v.Index), NextReplica: 1}
	v.NextGroup++
	for _, n := range hosts {
		d, _ := v.Dnode(n)
		g.Members = append(g.Members, Member{Replica: g.NextReplica, Dnode: n, UUID: d.UUID, Created: now})
		g.NextReplica++
	}
	if len(hosts)%2 == 0 && arbitrated && v.Arbitrator.EndPoint != "" {
		g.Members = append(g.Members, Member{Replica: g.NextReplica, UUID: v.Arbitrator.UUID, Witness: true, Created: now})
		g.NextReplica++
	}
	g.Founders = slices.Clone(g.Members)
	v.Groups = append(v.Groups, g)
	return g.ID
}

func (c AlterReplica) apply(v *View, _ time.Time) Result {
	db := mutableDatabase(v, c.Name)
	if db == nil {
		return reject(CodeNoDatabase, "Database not exist: %s", c.Name)
	}
	options := db.Options
	options.Replica, options.ImplicitReplica = c.Replica, false
	if err := options.Check(); err != nil {
		return rejectWith(err)
	}
	if err := checkHostCount(v, c.Replica); err != nil {
		return rejectWith(err)
	}
	db.Options = options
	return Result{}
}

func (c DropDatabase) apply(v *View, now time.Time) Result {
	i := slices.IndexFunc(v.Databases, func(d Database) bool { return d.Name == c.Name })
	if i < 0 {
		return reject(CodeNoDatabase, "Database not exist: %s", c.Name)
	}
	endSplit(v, &v.Databases[i])
	db, kept := v.Databases[i], Grace{}
	if db.Ready && c.Grace != (Grace{}) {
		kept = moveToTrash(v, db, c.Grace)
	} else {
		dropGroups(v, db)
	}
	v.Databases = slices.Delete(v.Databases, i, i+1)
	setDroppedName(v, c.Name, true)
	removeGrants(v, db, kept, true, now, func(g Grant) bool { return g.Database == c.Name })
	v.Definitions = slices.DeleteFunc(v.Definitions, func(d Definition) bool { return d.Database == c.Name })
	return Result{}
}

// dropGroups marks the vgroups of db as Dropping, so that the hosts remove their replicas.
func dropGroups(v *View, db Database) {
	for _, n := range db.Groups {
		g := mutableGroup(v, n)
		g.State, g.DropIndex = Dropping, uint64(v.Index)
	}
}

func (c FormGroup) apply(v *View, _ time.Time) Result {
	g := mutableGroup(v, c.Group)
	switch {
	case g == nil || g.Epoch != c.Epoch || g.State == Dropping:
		return reject(CodeNoVgroup, "Vgroup does not exist: %d of epoch %d", c.Group, c.Epoch)
	case slices.ContainsFunc(g.Members, func(m Member) bool { return m.UUID.IsZero() }):
		return reject(CodeConflict, "vgroup %d: the arbitrator has never responded", c.Group)
	}
	g.State = Formed
	if db := mutableDatabase(v, g.Database); db != nil {
		db.Ready = !slices.ContainsFunc(db.Groups, func(n id.Group) bool { return mutableGroup(v, n).State != Formed })
	}
	return Result{}
}

func (c RemoveGroup) apply(v *View, _ time.Time) Result {
	g := mutableGroup(v, c.Group)
	if g == nil || g.Epoch != c.Epoch || g.State != Dropping {
		return reject(CodeNoVgroup, "Vgroup does not exist: %d is not being dropped", c.Group)
	}
	v.Groups = slices.DeleteFunc(v.Groups, func(x Group) bool { return x.ID == c.Group })
	pruneFormerArbitrators(v)
	return Result{}
}

func (c AddMember) apply(v *View, now time.Time) Result {
	g := mutableGroup(v, c.Group)
	if g == nil || g.State != Formed {
		return reject(CodeNoVgroup, "Vgroup does not exist: %d", c.Group)
	}
	witness := c.Dnode == 0
	for _, m := range g.Members {
		if m.Witness == witness && m.UUID == c.UUID && !m.Leaving {
			return Result{Number: uint64(m.Replica)} // duplicate command
		}
	}
	d, known := v.Dnode(c.Dnode)
	switch {
	case c.As != 0 && c.As != g.NextReplica:
		return reject(CodeConflict, "group %d: replica %d is already assigned to another member", c.Group, c.As)
	case c.UUID.IsZero(), witness && c.UUID != v.Arbitrator.UUID:
		return reject(CodeConflict, "group %d: this is not the arbitrator's directory", c.Group)
	case !witness && (!known || d.Dropped || d.Dropping || d.UUID != c.UUID):
		return reject(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	case !witness && slices.ContainsFunc(g.Members, func(m Member) bool { return m.Dnode == c.Dnode && !v.directoryLost(m) }):
		return reject(CodeConflict, "dnode %d has a replica of group %d", c.Dnode, c.Group)
	}
	m := Member{Replica: g.NextReplica, Dnode: c.Dnode, UUID: c.UUID, Witness: witness, Joining: true, Created: now}
	g.NextReplica++
	g.Members = append(g.Members, m)
	return Result{Number: uint64(m.Replica)}
}

func (c SetVoters) apply(v *View, _ time.Time) Result {
	g := mutableGroup(v, c.Group)
	if g == nil || g.State != Formed {
		return reject(CodeNoVgroup, "Vgroup does not exist: %d", c.Group)
	}
	for _, r := range c.Voters {
		if !slices.ContainsFunc(g.Members, func(m Member) bool { return m.Replica == r && !m.Leaving }) {
			return reject(CodeConflict, "group %d has no replica %d", c.Group, r)
		}
	}
	if !slices.ContainsFunc(g.Members, func(m Member) bool { return !m.Witness && slices.Contains(c.Voters, m.Replica) }) {
		return reject(CodeConflict, "group %d needs a data replica", c.Group)
	}
	for i := range g.Members {
		m := &g.Members[i]
		switch votes := slices.Contains(c.Voters, m.Replica); {
		case votes:
			m.Joining = false
		case !m.Joining:
			m.Leaving = true
		}
	}
	return Result{}
}

func (c ForgetMember) apply(v *View, _ time.Time) Result {
	g := mutableGroup(v, c.Group)
	if g == nil {
		return reject(CodeNoVgroup, "Vgroup does not exist: %d", c.Group)
	}
	i := slices.IndexFunc(g.Members, func(m Member) bool { return m.Replica == c.Replica })
	if i < 0 {
		return Result{} // duplicate command
	}
	if m := g.Members[i]; !m.Leaving && !m.Joining {
		return reject(CodeConflict, "replica %d of group %d is a voter", c.Replica, c.Group)
	}
	g.Members = slices.Delete(g.Members, i, i+1)
	pruneFormerArbitrators(v)
	return Result{}
}
