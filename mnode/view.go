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

// View is the metadata as it was after one entry of the log. It is never
// changed once published, so it may be kept and read without a lock. All its
// slices are ordered by their key; iteration is the same on every host.
type View struct {
	Index   id.Index // the last entry that it holds
	Term    id.Term  // of that entry
	Cluster Cluster
	// Arbitrator is the one in force, zero if none.
	Arbitrator Arbitrator
	// Former are arbitrators that have been replaced and are still a member of
	// some group: until they are not, hosts stay connected to them.
	Former    []Arbitrator `json:",omitempty"`
	Dnodes    []Dnode      // by ID; dropped ones stay as tombstones (A28)
	Users     []User       // by Name
	Databases []Database   // by Name
	Groups    []Group      // by ID; the mnode's own is the first
	NextDnode id.Host      // never handed out yet
	NextGroup id.Group     // never handed out yet
	Recent    []Recent     // the newest answers, oldest first (R46)
	// Definitions are the unfinished ones, by Number.
	Definitions    []Definition        `json:",omitempty"`
	LastDefinition uint64              `json:",omitempty"` // the last one that was handed out
	Refused        []RefusedDefinition `json:",omitempty"` // the newest ones
	// Failovers are the newest changes of master, in the order in which they
	// became known.
	Failovers []Failover `json:",omitempty"`
	// Level is what all members can read. Whoever writes what older programs can't asks it.
	Level level.Level `json:",omitzero"`
	// Trash holds the dropped databases that are kept, in the order of their drops.
	Trash []Trashed `json:",omitempty"`
	// SavedGrants are the grants on databases and tables in the trash, oldest first.
	SavedGrants []SavedGrant `json:",omitempty"`
	// Drain names the one machine that is taken out for maintenance.
	Drain   Drain   `json:",omitzero"`
	Balance Balance `json:",omitzero"`

	History History `json:",omitzero"`

	Pipes []Pipe `json:",omitempty"` // by Name
	Skips []Skip `json:",omitempty"` // oldest first
	// DroppedNames are those of the databases that were dropped last: no pipe creates them again.
	DroppedNames []string     `json:",omitempty"`
	Withdrawals  []Withdrawal `json:",omitempty"` // oldest first
}

// Cluster is what its hosts have in common.
type Cluster struct {
	ID      id.Cluster
	Name    string
	Secret  peer.Secret
	Created time.Time
	// SecretNumber counts the changes of Secret; Former is the one before while it is
	// valid.
	SecretNumber uint32      `json:",omitempty"`
	Former       peer.Secret `json:",omitzero"`
}

// Arbitrator is the vote-only member that the cluster may use.
type Arbitrator struct {
	EndPoint string
	UUID     id.UUID   // zero: it has never answered
	Since    time.Time // when this UUID was first seen
	// Configured is what the configuration of all hosts named when the cluster
	// last followed it. It differs from EndPoint after ALTER CLUSTER ARBITRATOR.
	Configured string `json:",omitempty"`
}

// Dnode is one data host.
type Dnode struct {
	ID       id.Host
	EndPoint string
	UUID     id.UUID // zero: admitted, has never reported
	// Proof is how the UUID of the directory begins that may take this place, in
	// hexadecimal digits; empty: somebody must vouch for it.
	Proof    string `json:",omitempty"`
	Created  time.Time
	Dropped  bool // tombstone: neither the number nor the directory comes back
	Dropping bool // leaves as soon as nothing of it is needed
	// Removal says whether it was offlineThreshold that dropped it.
	Removal Removal `json:",omitempty"`
	// Restoring: its directory is gone, and the next empty one that reports from
	// its end point becomes this dnode.
	Restoring bool `json:",omitempty"`
	// OfflineSince is when it was last heard of; zero while it reports, or has been
	// silent for a moment only.
	OfflineSince time.Time `json:",omitzero"`
	Labels       Labels    `json:",omitzero"`
}

// User is an account.
type User struct {
	Name     string
	Hash     string // argon2id in PHC form
	Super    bool   // may do everything
	Enabled  bool   // may log in
	Sysinfo  bool   // may see the state of the cluster, once it has any grant
	CreateDB bool   // may create databases
	Default  bool   // still has the password that everybody knows
	Created  time.Time
	Grants   []Grant `json:",omitempty"` // by database and table
	// Disablings counts how often the account was disabled. Each time invalidates its tokens permanently.
	Disablings uint32 `json:",omitzero"`

	// ImportUsers lets a pipe with this account create users, and bring grants on the
	// databases that the account may replicate. Pipes do not copy it.
	ImportUsers bool `json:",omitempty"`
}

// Database is a name, its options and, through Group.Database, its vgroups.
type Database struct {
	Name    string
	Options Options
	Created time.Time
	Ready   bool       // every vgroup has been formed once
	Groups  []id.Group // its vgroups in the order in which tables are dealt over them
	Split   Split      `json:",omitzero"`
	Grown   bool       `json:",omitempty"` // it had fewer vgroups once
	Unpiped bool       `json:",omitempty"` // REPLICATE 0: no pipe takes it, or writes into it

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

// Recent is the remembered answer to a Request.
type Recent struct {
	Request Request
	Result  Result
}

// Dnode returns the data host with this number, tombstones included.
func (v *View) Dnode(n id.Host) (Dnode, bool) { return deref(v.dnode(n)) }

// dnode returns the data host inside v, or nil if there is none.
func (v *View) dnode(n id.Host) *Dnode {
	return search(v.Dnodes, func(i int) int { return cmp.Compare(n, v.Dnodes[i].ID) })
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

// DataHosts counts the members that have come in.
func (v *View) DataHosts() int {
	return len(slices.DeleteFunc(v.Live(), func(d Dnode) bool { return d.UUID.IsZero() }))
}

// User returns the user of this name.
func (v *View) User(name string) (User, bool) { return deref(v.user(name)) }

// user returns the account inside v, or nil if there is none.
func (v *View) user(name string) *User {
	return search(v.Users, func(i int) int { return cmp.Compare(name, v.Users[i].Name) })
}

// Database returns the database of this name.
func (v *View) Database(name string) (Database, bool) { return deref(v.databaseNamed(name)) }

// databaseNamed returns the database inside v, or nil if there is none.
func (v *View) databaseNamed(name string) *Database {
	return search(v.Databases, func(i int) int { return cmp.Compare(name, v.Databases[i].Name) })
}

// Group returns the group with this number.
func (v *View) Group(g id.Group) (Group, bool) { return deref(v.group(g)) }

// group returns the group inside v, or nil if there is none.
func (v *View) group(g id.Group) *Group {
	return search(v.Groups, func(i int) int { return cmp.Compare(g, v.Groups[i].ID) })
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

// NeedsArbitrator reports whether any group has the arbitrator as a member: an
// odd group never makes anyone dial it (A39).
func (v *View) NeedsArbitrator() bool {
	return slices.ContainsFunc(v.Groups, func(g Group) bool {
		return slices.ContainsFunc(g.Members, func(m Member) bool { return m.Witness })
	})
}

// clone copies v so deeply that apply may change the copy.
func (v *View) clone() *View {
	c := *v
	c.Former = slices.Clone(v.Former)
	c.Dnodes = slices.Clone(v.Dnodes)
	c.Users = slices.Clone(v.Users)
	c.Databases = slices.Clone(v.Databases)
	c.Groups = slices.Clone(v.Groups)
	c.Trash, c.SavedGrants = slices.Clone(v.Trash), slices.Clone(v.SavedGrants)
	c.Pipes, c.Skips, c.Withdrawals = slices.Clone(v.Pipes), slices.Clone(v.Skips), slices.Clone(v.Withdrawals)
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

// search returns a pointer to an element of a sorted list, or nil if it is missing.
// As in [sort.Find], compare compares the wanted key with that of element i.
func search[T any](list []T, compare func(i int) int) *T {
	if i, ok := sort.Find(len(list), compare); ok {
		return &list[i]
	}
	return nil
}

// deref returns a copy of *p, or false if p is nil.
func deref[T any](p *T) (value T, ok bool) {
	if p == nil {
		return value, false
	}
	return *p, true
}

// History is the life of a cluster since its last tnode recover. Its logs may have lost their ends then,
// which other clusters have: so what it writes from there on has another origin (P1).
type History struct {
	Number uint32     // counts the recoveries
	Origin id.Cluster // below 2^63; zero: the cluster's ID
}

// Later is the one of two that holds.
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

// After reports whether v is newer than another View. That of a lost history may have the larger Index.
func (v *View) After(o *View) bool {
	return cmp.Or(cmp.Compare(v.History.Number, o.History.Number), cmp.Compare(v.Index, o.Index)) > 0
}

// Hosts of two versions live together while a cluster is upgraded. What only the newer
// ones can read is written once all members have said that they can:
//
//	level n ── every member reports n+1 or more ──▶ level n+1
//
// Invariant: View.Level is not above what the program of any member has, and never goes
// back. A member that is away holds it: it must find a cluster that it can read.

// SetLevel says what every member can read from now on.
type SetLevel struct{ Level level.Level }

func (c SetLevel) apply(v *View, _ time.Time) Result {
	v.Level = max(v.Level, c.Level)
	return Result{Number: uint64(v.Level)}
}

// sets is the level that a command gives to the cluster; None: it gives none.
func sets(c Command) level.Level {
	switch c := c.(type) {
	case SetLevel:
		return c.Level
	case BootstrapCluster:
		return c.Level
	}
	return level.None
}

// since maps each command that was added after level.First to the level that
// introduced it. A field that was added later states its level in a struct tag.
var since = map[kind]level.Level{}

// needs is the level that a cluster must have before a command is written.
func needs(c Command) level.Level {
	return max(since[kindOf(c)], level.Of(c))
}

// propose puts a command into the log that every member can read.
func (s *Master) propose(ctx context.Context, request Request, c Command) (Result, error) {
	if now, need := s.mnode.View().Level, needs(c); !now.Has(need) {
		return refuse(CodeConflict, "not before all hosts run the new version: this needs level %d, and the cluster has %d; SHOW TRANSACTIONS says whom that waits for", need, now), nil
	}
	return propose(ctx, s.executor, Envelope{Request: request, At: s.timeOf(c).UTC(), Command: c})
}

// timeOf dates a command. That of a Define becomes a stamp, which other clusters see. The plan measures
// the others against this host's own clock.
func (s *Master) timeOf(c Command) time.Time {
	if _, stamps := c.(Define); stamps && s.cfg.Now != nil {
		return s.cfg.Now()
	}
	return time.Now()
}

// level raises the cluster's level to what every member has. A dnode whose directory has
// yet to come holds nothing up: Join looks at its program. Nor does one that is away and being
// dropped.
func (p *planner) level() {
	next, waits := level.Newest, ""
	for _, d := range p.v.Live() {
		if d.UUID.IsZero() || d.Restoring {
			continue
		}
		r, ok := p.f.Fresh(p.now, d.ID)
		away := p.f.silent(p.now, d) > quietIntervals*p.f.Interval
		switch {
		case away && d.Dropping:
		case !away && (!ok || r.UUID != d.UUID): // it is about to report
			next = level.None
		case away:
			next, waits = level.None, fmt.Sprintf("dnode %d is away: bring it back; if it is lost for good, RESTORE or DROP DNODE %d", d.ID, d.ID)
		case r.Level < next:
			next, waits = r.Level, fmt.Sprintf("dnode %d runs an older version: %s", d.ID, r.Version)
		}
	}
	if next > p.v.Level {
		p.do(Decide{SetLevel{next}})
	} else if waits != "" && !p.v.Level.Has(level.Newest) {
		p.tasks = append(p.tasks, Task{What: "raise level", Waiting: waits})
	}
}

// olderProgram is why a dnode is offline whose program can't read what the cluster writes.
const olderProgram = "its program is too old: install the version that the other hosts run"

// tooOld refuses a host whose program can't read what this cluster writes. It is logged
// once, until that host has another program.
func (s *Master) tooOld(endPoint string, reads level.Level) *Error {
	now := s.mnode.View().Level
	s.mu.Lock()
	said := s.mu.older[endPoint]
	s.mu.older[endPoint] = !reads.Has(now)
	s.mu.Unlock()
	if reads.Has(now) {
		return nil
	}
	if !said {
		s.log.Error("a host is not let in: "+olderProgram+", and start it again", "end_point", endPoint, "reads_level", reads, "cluster_level", now)
	}
	return fail(CodeRefused, "the program at %s is too old: it reads level %d, and the cluster has level %d; install the version that the other hosts run, and start it again", endPoint, reads, now)
}
