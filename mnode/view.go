package mnode

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// This file defines the View, its main records and their lookups. Exported lookups return shallow
// copies. The unexported ones return pointers into the View, through which only a command may
// write, and only to an unpublished clone. The end of the file covers the recovery History and the
// cluster's feature level, which Master.propose checks for every command.

// A View is the metadata as of one log entry. A published View is immutable and may be retained and
// read without a lock. Its slices have a fixed order, so iteration is the same on every host.
type View struct {
	Index   id.Index // last applied entry
	Term    id.Term  // term of that entry
	Cluster Cluster
	// Arbitrator is the current arbitrator, or zero if there is none.
	Arbitrator Arbitrator
	// Former lists replaced arbitrators that are still members of some group. Hosts stay
	// connected to them until they have left all groups.
	Former    []Arbitrator `json:",omitempty"`
	Dnodes    []Dnode      // by ID; dropped ones stay as tombstones
	Users     []User       // by Name
	Databases []Database   // by Name
	Groups    []Group      // by ID; the mnode group is first
	NextDnode id.Host      // next unallocated dnode ID
	NextGroup id.Group     // next unallocated group ID
	Recent    []Recent     // results of recent requests, oldest first (R46)
	// Definitions are the unfinished super table statements, by Number.
	Definitions    []Definition        `json:",omitempty"`
	LastDefinition uint64              `json:",omitempty"` // last allocated number
	Refused        []RefusedDefinition `json:",omitempty"` // the most recent rejections
	// Failovers are the most recent leader changes, in the order in which they were reported.
	Failovers []Failover `json:",omitempty"`
	// Level is the feature level that all members support. Check it before writing anything
	// that older versions cannot read.
	Level level.Level `json:",omitzero"`
	// Trash holds the dropped databases that can still be restored, oldest drop first.
	Trash []Trashed `json:",omitempty"`
	// SavedGrants are the grants on databases and tables in the trash, oldest first.
	SavedGrants []SavedGrant `json:",omitempty"`
	// Drain identifies the one machine that is out of service for maintenance, if any.
	Drain   Drain   `json:",omitzero"`
	Balance Balance `json:",omitzero"`

	History History `json:",omitzero"`

	Pipes []Pipe `json:",omitempty"` // by Name
	Skips []Skip `json:",omitempty"` // oldest first
	// DroppedNames lists the most recently dropped databases, so that no pipe recreates them.
	DroppedNames    []string         `json:",omitempty"`
	GrantTombstones []GrantTombstone `json:"Withdrawals,omitempty"` // oldest first
}

// Cluster holds the identity and the secret that all hosts share.
type Cluster struct {
	ID      id.Cluster
	Name    string
	Secret  peer.Secret
	Created time.Time
	// SecretNumber counts the rotations of Secret. Former is the previous secret while it
	// remains valid.
	SecretNumber uint32      `json:",omitempty"`
	Former       peer.Secret `json:",omitzero"`
}

// Arbitrator describes the optional member that votes but stores no data.
type Arbitrator struct {
	EndPoint string
	UUID     id.UUID   // zero until the arbitrator first responds
	Since    time.Time // when this UUID was first seen
	// Configured is the arbitrator setting of the hosts at the time the cluster last adopted it.
	// It differs from EndPoint after ALTER CLUSTER ARBITRATOR.
	Configured string `json:",omitempty"`
}

// Dnode is one data host.
type Dnode struct {
	ID       id.Host
	EndPoint string
	UUID     id.UUID // data directory; zero until the host joins
	// Proof is the hexadecimal prefix of the UUID of the directory that may join as this dnode.
	// If it is empty, the host must be vouched for (see AdmitDnode.Vouched).
	Proof    string `json:",omitempty"`
	Created  time.Time
	Dropped  bool // tombstone: the ID and the directory are never reused
	Dropping bool // removed once it belongs to no group
	// Removal records whether the dnode was dropped automatically after offlineThreshold.
	Removal Removal `json:",omitempty"`
	// Restoring is set if the data directory was lost. The next empty directory that joins from
	// EndPoint becomes this dnode.
	Restoring bool `json:",omitempty"`
	// OfflineSince is the time of the last report of an offline dnode. It is zero while the
	// dnode is online or only briefly silent.
	OfflineSince time.Time `json:",omitzero"`
	Labels       Labels    `json:",omitzero"`
}

// User is an account.
type User struct {
	Name     string
	Hash     string // argon2id in PHC form
	Super    bool   // has all privileges
	Enabled  bool   // may log in
	Sysinfo  bool   // may see the state of the cluster, once it has any grant
	CreateDB bool   // may create databases
	Default  bool   // still has DefaultPassword
	Created  time.Time
	Grants   []Grant `json:",omitempty"` // by database and table
	// TokenGeneration counts how often the account was disabled. Each increment permanently
	// invalidates its existing tokens.
	TokenGeneration uint32 `json:"Disablings,omitzero"`

	// ImportUsers allows a pipe that logs in with this account to create users and to import
	// grants on the databases that the account may replicate. Pipes do not copy this field.
	ImportUsers bool `json:",omitempty"`
}

// A Database is a named set of vgroups with their options.
type Database struct {
	Name        string
	Options     Options
	Created     time.Time
	Ready       bool       // every vgroup has been formed once
	Groups      []id.Group // vgroups in shard order; see Shard
	Split       Split      `json:",omitzero"`
	Grown       bool       `json:",omitempty"`        // the database has been split
	NoReplicate bool       `json:"Unpiped,omitempty"` // REPLICATE 0: no pipe reads or writes it

	ReadOnly    bool        `json:",omitzero"` // READONLY 1: only pipes write into it
	SchemaOwner SchemaOwner `json:",omitzero"` // zero: this cluster; see View.SchemaOwner

	BackedUp time.Time `json:",omitzero"` // when its last complete backup finished
	RestoreMark
}

// RestoreMark identifies the restore that a database descends from. Restored rows are new writes,
// so in any other copy of the database they would replace newer values and undo deletions.
type RestoreMark struct {
	// Restored is set by tnode restore, or inherited through a pipe. REPLICATE 1 clears it.
	Restored bool `json:",omitzero"`
	// RestoreID outlives Restored, so that REPLICATE 1 never separates two databases that matched.
	RestoreID uint64 `json:",omitzero"`
}

// Matches reports whether a pipe may join two databases, in either direction.
func (m RestoreMark) Matches(other RestoreMark) bool {
	return m.RestoreID == other.RestoreID || !m.Restored && !other.Restored
}

// Recent is the cached result of a Request.
type Recent struct {
	Request Request
	Result  Result
}

// Dnode returns the data host with this number, tombstones included.
func (v *View) Dnode(n id.Host) (Dnode, bool) {
	return search(v.Dnodes, func(i int) int { return cmp.Compare(n, v.Dnodes[i].ID) })
}

// mutableDnode returns the data host inside v, or nil if there is none.
func mutableDnode(v *View, n id.Host) *Dnode {
	return searchMutable(v.Dnodes, func(i int) int { return cmp.Compare(n, v.Dnodes[i].ID) })
}

// DnodeAt returns the member with this end point.
func (v *View) DnodeAt(endPoint string) (Dnode, bool) {
	return find(v.Dnodes, func(d Dnode) bool { return !d.Dropped && d.EndPoint == endPoint })
}

// DnodeOf returns the data host whose directory this is, tombstones included.
func (v *View) DnodeOf(u id.UUID) (Dnode, bool) {
	return find(v.Dnodes, func(d Dnode) bool { return !u.IsZero() && d.UUID == u })
}

// Live returns the members that have not been dropped.
func (v *View) Live() []Dnode {
	return slices.DeleteFunc(slices.Clone(v.Dnodes), func(d Dnode) bool { return d.Dropped })
}

// DataHosts returns the number of dnodes that have joined and have not been dropped.
func (v *View) DataHosts() int {
	return len(slices.DeleteFunc(v.Live(), func(d Dnode) bool { return d.UUID.IsZero() }))
}

// User returns the user of this name.
func (v *View) User(name string) (User, bool) {
	return search(v.Users, func(i int) int { return cmp.Compare(name, v.Users[i].Name) })
}

// mutableUser returns the account inside v, or nil if there is none.
func mutableUser(v *View, name string) *User {
	return searchMutable(v.Users, func(i int) int { return cmp.Compare(name, v.Users[i].Name) })
}

// Database returns the database of this name.
func (v *View) Database(name string) (Database, bool) {
	return search(v.Databases, func(i int) int { return cmp.Compare(name, v.Databases[i].Name) })
}

// mutableDatabase returns the database inside v, or nil if there is none.
func mutableDatabase(v *View, name string) *Database {
	return searchMutable(v.Databases, func(i int) int { return cmp.Compare(name, v.Databases[i].Name) })
}

// Group returns the group with this number.
func (v *View) Group(g id.Group) (Group, bool) {
	return search(v.Groups, func(i int) int { return cmp.Compare(g, v.Groups[i].ID) })
}

// mutableGroup returns the group inside v, or nil if there is none.
func mutableGroup(v *View, g id.Group) *Group {
	return searchMutable(v.Groups, func(i int) int { return cmp.Compare(g, v.Groups[i].ID) })
}

// Vgroups returns the vgroups of one database, or of all with an empty name,
// ordered by group; those of dropped databases are left out.
func (v *View) Vgroups(database string) []Group {
	var out []Group
	for _, g := range v.Groups {
		if g.Database != "" && g.State != Dropping && !v.InTrash(g.ID) && (database == "" || g.Database == database) {
			out = append(out, g)
		}
	}
	return out
}

// NeedsArbitrator reports whether any group has a witness. Groups with an odd number of data
// replicas never cause a connection to the arbitrator.
func (v *View) NeedsArbitrator() bool {
	return slices.ContainsFunc(v.Groups, func(g Group) bool {
		return slices.ContainsFunc(g.Members, func(m Member) bool { return m.Witness })
	})
}

// clone returns a copy of v that is deep enough for commands to modify.
func (v *View) clone() *View {
	c := *v
	c.Former = slices.Clone(v.Former)
	c.Dnodes = slices.Clone(v.Dnodes)
	c.Users = slices.Clone(v.Users)
	c.Databases = slices.Clone(v.Databases)
	c.Groups = slices.Clone(v.Groups)
	c.Trash, c.SavedGrants = slices.Clone(v.Trash), slices.Clone(v.SavedGrants)
	c.Pipes, c.Skips, c.GrantTombstones = slices.Clone(v.Pipes), slices.Clone(v.Skips), slices.Clone(v.GrantTombstones)
	c.Recent = slices.Clone(v.Recent)
	for i := range c.Users {
		c.Users[i].Grants = slices.Clone(c.Users[i].Grants)
	}
	c.Failovers = slices.Clone(v.Failovers)
	c.Definitions, c.Refused = slices.Clone(v.Definitions), slices.Clone(v.Refused)
	for i := range c.Databases {
		c.Databases[i].Groups = slices.Clone(c.Databases[i].Groups)
		c.Databases[i].Split.Groups = slices.Clone(c.Databases[i].Split.Groups)
		c.Databases[i].Options.Others = slices.Clone(c.Databases[i].Options.Others)
	}
	for i := range c.Groups {
		c.Groups[i].Members = slices.Clone(c.Groups[i].Members)
	}
	return &c
}

// find returns the first element of list that matches.
func find[T any](list []T, match func(T) bool) (found T, ok bool) {
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i], true
	}
	return found, false
}

// searchMutable returns a pointer to an element of a sorted list, or nil if it is missing.
// As in [sort.Find], compare compares the wanted key with that of element i.
func searchMutable[T any](list []T, compare func(i int) int) *T {
	if i, ok := sort.Find(len(list), compare); ok {
		return &list[i]
	}
	return nil
}

// search returns an element of a sorted list. As in [sort.Find], compare compares the wanted key
// with that of element i.
func search[T any](list []T, compare func(i int) int) (found T, ok bool) {
	if i, ok := sort.Find(len(list), compare); ok {
		return list[i], true
	}
	return found, false
}

// History identifies the period since the last tnode recover. A recovery may lose the tail of a log
// that other clusters have already received, so later writes use a new origin ID (P1).
type History struct {
	Number uint32     // counts the recoveries
	Origin id.Cluster // below 2^63; zero: the cluster's ID
}

// Later returns the more recent of h and o.
func (h History) Later(o History) History {
	if o.Number > h.Number {
		return o
	}
	return h
}

// NextHistory returns the history that begins with a recovery, with a new random origin.
func (v *View) NextHistory() History {
	return History{Number: v.History.Number + 1, Origin: 1 + rand.N[id.Cluster](math.MaxInt64)}
}

// After reports whether v is newer than o. It compares the history first, because a View from
// before a recovery may have the larger Index.
func (v *View) After(o *View) bool {
	return cmp.Or(cmp.Compare(v.History.Number, o.History.Number), cmp.Compare(v.Index, o.Index)) > 0
}

// During a rolling upgrade, hosts of two versions run together. Data that only the newer version
// can read is written once all members have reported that they support it:
//
//	level n ── every member reports n+1 or more ──▶ level n+1
//
// Invariant: View.Level never decreases and never exceeds the level of any member's binary. An
// offline member blocks the increase, because it must be able to read the data when it returns.

// SetLevel raises the feature level of the cluster. It never lowers it.
type SetLevel struct{ Level level.Level }

func (c SetLevel) apply(v *View, _ time.Time) Result {
	v.Level = max(v.Level, c.Level)
	return Result{Number: uint64(v.Level)}
}

// levelSetBy returns the feature level that c sets, or level.None if it sets none.
func levelSetBy(c Command) level.Level {
	switch c := c.(type) {
	case SetLevel:
		return c.Level
	case BootstrapCluster:
		return c.Level
	}
	return level.None
}

// commandLevels maps each command that was added after level.First to the level that
// introduced it. A field that was added later states its level in a struct tag.
var commandLevels = map[kind]level.Level{}

// requiredLevel returns the minimum feature level at which c may be proposed.
func requiredLevel(c Command) level.Level {
	return max(commandLevels[kindOf(c)], level.Of(c))
}

// propose appends c to the log. It rejects c if the cluster's feature level is too low for it.
func (s *Master) propose(ctx context.Context, request Request, c Command) (Result, error) {
	if now, need := s.mnode.View().Level, s.requiredLevel(c); !now.Has(need) {
		return reject(CodeConflict, "all hosts must be upgraded first: this requires feature level %d, and the cluster is at level %d; SHOW TRANSACTIONS shows the blocking host", need, now), nil
	}
	return propose(ctx, s.executor, Envelope{Request: request, At: s.proposalTime(c).UTC(), Command: c})
}

// proposalTime returns the proposal time of c. The time of a Define becomes an HLC timestamp that other
// clusters see. Other commands use the wall clock, because Plan compares their times with it.
func (s *Master) proposalTime(c Command) time.Time {
	if _, isDefine := c.(Define); isDefine && s.cfg.Now != nil {
		return s.cfg.Now()
	}
	return time.Now()
}

// level raises the cluster's feature level to the lowest level of its members. It ignores dnodes
// that are waiting for a directory, because Join checks their version, and offline dnodes that are
// being dropped.
func (p *planner) level() {
	next, waitReason := level.Newest, ""
	for _, d := range p.v.Live() {
		if d.UUID.IsZero() || d.Restoring {
			continue
		}
		r, ok := p.f.Fresh(p.now, d.ID)
		offline := p.f.silenceOf(p.now, d) > maxMissedReports*p.f.Interval
		switch {
		case offline && d.Dropping:
		case !offline && (!ok || r.UUID != d.UUID): // a report is expected shortly
			next = level.None
		case offline:
			next, waitReason = level.None, fmt.Sprintf("dnode %d is offline: bring it back online; if it is permanently lost, run RESTORE or DROP DNODE %d", d.ID, d.ID)
		case r.Level < next:
			next, waitReason = r.Level, fmt.Sprintf("dnode %d runs an older version: %s", d.ID, r.Version)
		}
	}
	if next > p.v.Level {
		p.addAction(Propose{SetLevel{next}})
	} else if waitReason != "" && !p.v.Level.Has(level.Newest) {
		p.tasks = append(p.tasks, Task{What: "raise level", Waiting: waitReason})
	}
}

// outdatedBinaryReason is the offline reason for a dnode whose binary is below the cluster's feature level.
const outdatedBinaryReason = "its tnode version is too old: install the version that the other hosts run"

// checkHostLevel returns an error if a host's feature level is below the cluster's. It logs the rejection
// only once, until the host has been upgraded.
func (s *Master) checkHostLevel(endPoint string, hostLevel level.Level) *Error {
	now := s.mnode.View().Level
	s.mu.Lock()
	logged := s.mu.outdated[endPoint]
	s.mu.outdated[endPoint] = !hostLevel.Has(now)
	s.mu.Unlock()
	if hostLevel.Has(now) {
		return nil
	}
	if !logged {
		s.log.Error("host rejected: "+outdatedBinaryReason+", and restart it", "end_point", endPoint, "host_level", hostLevel, "cluster_level", now)
	}
	return fail(CodeRefused, "tnode at %s is too old: it supports feature level %d, and the cluster is at level %d; install the version that the other hosts run, and restart it", endPoint, hostLevel, now)
}
