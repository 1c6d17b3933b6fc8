package mnode

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file imports users from a pipe. At its end are two commands for backups: NoteBackup and
// RestoreUser.

// A pipe repeatedly offers all users and grants to its sink, and the sink imports the missing ones.
// An import never changes or removes anything.
//
// Invariant: a pipe never restores a user or a privilege that this cluster has removed.

// maxGrantTombstones bounds View.GrantTombstones.
const maxGrantTombstones = 4096

// A GrantTombstone records the removal of a user or of one grant. It applies to accounts of that
// name that were created at or before At. An account created later is a different user.
type GrantTombstone struct {
	User  string // empty: all users; replaces the oldest tombstones when the list is full
	Grant Grant  `json:",omitzero"` // zero: the whole account
	At    time.Time
}

// addGrantTombstone records a tombstone for grant g of u, or for u itself if g is zero.
func addGrantTombstone(v *View, u User, g Grant, now time.Time) {
	list := slices.DeleteFunc(v.GrantTombstones, func(w GrantTombstone) bool { return w.User == u.Name && (w.Grant == g || g == Grant{}) })
	if len(list) >= maxGrantTombstones {
		list = slices.Replace(list, 0, 2, GrantTombstone{At: later(list[0].At, list[1].At)})
	}
	list = append(list, GrantTombstone{u.Name, g, later(now, u.Created)}) // u.Created may come from another cluster's clock
	v.GrantTombstones = list
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// ExportedUsers returns the users that a pipe offers to its sink, with their global grants and their
// grants on the pipe's databases. It omits superusers and pipe accounts.
func (v *View) ExportedUsers(pipe string) (users []User) {
	foreign := func(g Grant) bool {
		return g.Database != "" && !slices.ContainsFunc(v.PipesOf(g.Database), func(p Pipe) bool { return p.Name == pipe })
	}
	for _, u := range v.Users {
		if u.Grants = slices.DeleteFunc(slices.Clone(u.Grants), foreign); !u.Super && !sql.IsPipeAccount(u.Name) {
			users = append(users, u)
		}
	}
	return users
}

// MissingUser returns a user offered by another cluster, reduced to the grants that this cluster
// should import. It returns false if there is nothing to import.
func (v *View) MissingUser(offered User) (User, bool) {
	var revoked []Grant
	for _, w := range v.GrantTombstones {
		if (w.User == "" || w.User == offered.Name) && !offered.Created.After(w.At) {
			revoked = append(revoked, w.Grant)
		}
	}
	if offered.Super || sql.IsPipeAccount(offered.Name) || slices.Contains(revoked, Grant{}) {
		return User{}, false
	}
	local, exists := v.User(offered.Name)
	var grants []Grant
	for _, g := range offered.Grants {
		g = local.missingPrivileges(g)
		for _, w := range revoked {
			if w.within(g) || g.within(w) {
				g = g.without(local.missingPrivileges(w).privileges()) // it may have been granted again
			}
		}
		if db, known := v.Database(g.Database); g.privileges() != 0 && (known && !db.NoReplicate || g.Database == "") && len(grants) < maxGrantsPerImport {
			grants = append(grants, g)
		}
	}
	offered.Grants = grants
	return offered, !exists || len(grants) > 0
}

// missingPrivileges returns g reduced to the privileges that u does not have yet.
func (u User) missingPrivileges(g Grant) Grant {
	return g.With(g.privileges() &^ u.allowed(g.Database, g.Table, g.Of))
}

// LostReplicate reports whether an account once had REPLICATE on a database, by name.
// The grant ends when the database is dropped.
func (v *View) LostReplicate(user, database string) bool {
	return slices.ContainsFunc(v.GrantTombstones, func(w GrantTombstone) bool {
		return w.User == user && w.Grant.Database == database && w.Grant.Replicate
	})
}

// AdoptUser imports the parts of a user that View.MissingUser returns. A new account keeps its original
// creation time.
type AdoptUser struct{ User User }

func (c AdoptUser) apply(v *View, _ time.Time) Result {
	u, missing := v.MissingUser(c.User)
	if !missing {
		return Result{}
	}
	var steps []Command
	if mutableUser(v, u.Name) == nil {
		steps = append(steps, CreateUser{Name: u.Name, Hash: u.Hash, Default: u.Default, Account: Account{Enable: &u.Enabled, Sysinfo: &u.Sysinfo, CreateDB: &u.CreateDB}})
	}
	for _, g := range u.Grants {
		steps = append(steps, GrantRights{u.Name, g})
	}
	return applyToUsers(v, steps, u.Created.UTC())
}

// applyToUsers applies commands that change only v.Users. If one is refused, none has any effect.
func applyToUsers(v *View, steps []Command, now time.Time) Result {
	next := v.clone()
	for _, step := range steps {
		if r := step.apply(next, now); r.Err != nil {
			return r
		}
	}
	v.Users = next.Users
	return Result{}
}

// NoteBackup records that a complete backup of these databases has just finished. Names
// that no longer exist are ignored.
type NoteBackup struct{ Databases []string }

func (c NoteBackup) apply(v *View, now time.Time) Result {
	for i := range v.Databases {
		if db := &v.Databases[i]; slices.Contains(c.Databases, db.Name) {
			db.BackedUp = now // not the maximum: the next backup corrects a wrong clock
		}
	}
	return Result{}
}

// RestoreUser creates a user with its grants, or fails and changes nothing.
type RestoreUser struct {
	User   CreateUser
	Grants []Grant `json:",omitempty"`
}

func (c RestoreUser) apply(v *View, now time.Time) Result {
	steps := []Command{c.User}
	for _, g := range c.Grants {
		steps = append(steps, GrantRights{c.User.Name, g})
	}
	return applyToUsers(v, steps, now)
}

// maxGrantsPerImport keeps a command within its size limit. Later offers import the remaining
// grants.
const maxGrantsPerImport = 256
