package command

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds GRANT and REVOKE, and the effect of DROP, UNDROP and PURGE on grants. The commands
// keep three lists in the View:
//
//   - User.Grants holds the grants in force. It is sorted, with one Grant per scope. A scope is all
//     databases (*.*), one database (db.*), or one table or super table (db.t).
//   - View.SavedGrants holds the grants on dropped objects that are still in the trash. They allow
//     nothing, so a new table with the same name does not inherit them.
//   - View.GrantTombstones records removed privileges, so that replication from another cluster
//     does not import them again. From level 7 on, a REVOKE has an AccountRemoval instead, which pipes carry.
//
// For example, DROP TABLE db.t moves a grant on db.t to SavedGrants and adds a tombstone
// (ForgetTables). UNDROP moves the grant back, and PURGE deletes it (both ReleaseGrants).

// maxGrants limits the total number of grants, because they are sent to every host on every change.
const maxGrants = 16384

// GrantRights adds privileges to an account.
type GrantRights struct {
	User string
	// Grant gives the privileges and the scope: Database, Table, and Of, the super table of Table.
	meta.Grant
}

func (c GrantRights) apply(v *meta.View, _ time.Time) meta.Result {
	u := mutableUser(v, c.User)
	_, databaseExists := v.Database(c.Database)
	scope := meta.Grant{Database: c.Database, Table: c.Table, Of: c.Of}
	// A table needs a database, and REPLICATE and UPLOAD apply only to whole databases.
	invalidOnTable := scope.Table != "" && (scope.Database == "" || c.Replicate || c.Upload)
	switch {
	case u == nil:
		return Reject(errcode.InvalidUser, "Invalid user: %s", c.User)
	case c.Privileges() == 0, invalidOnTable, strings.ContainsRune(c.Database+c.Table, 0):
		return Reject(errcode.Invalid, "Invalid parameters: the grant has no privileges, or is not valid on %s", scope)
	case c.Database != "" && !databaseExists:
		return Reject(errcode.NoDatabase, "Database not exist: %s", c.Database)
	case u.Super:
		return meta.Result{} // a superuser already has all privileges
	}

	i, found := slices.BinarySearchFunc(u.Grants, scope, meta.CompareGrants)
	if !found {
		if countGrants(v) >= maxGrants {
			return Reject(errcode.InvalidUser, "too many grants: there are %d; grant whole databases instead of tables", maxGrants)
		}
		u.Grants = slices.Insert(u.Grants, i, scope)
	}
	u.Grants[i] = scope.With(u.Grants[i].Privileges() | c.Privileges())
	return meta.Result{}
}

func countGrants(v *meta.View) int {
	n := 0
	for _, u := range v.Users {
		n += len(u.Grants)
	}
	return n
}

// RevokeRights removes privileges from an account.
type RevokeRights struct {
	User string
	// Grant gives the privileges and the scope: Database, Table, and Of, the super table of Table.
	meta.Grant
}

// revoked returns the privileges that c takes away. INSERT is a part of both WRITE and ALL, and
// UPLOAD of both REPLICATE and ALL.
func (c RevokeRights) revoked() sql.Privilege {
	p := c.Privileges()
	if c.Insert || p&sql.All == sql.All {
		p |= sql.Inserting | sql.Write
	}
	if c.Upload || c.Privileges()&sql.All == sql.All {
		p |= sql.Uploading | sql.Replication
	}

	// Every REVOKE takes REPLICATE. Naming it keeps the record from looking like that of ENABLE 0 to a sink that ignores ACK.
	if c.Ack {
		p |= sql.Replication
	}
	return p
}

// leavesAck reports whether c is meant to take ACK, but u would still have it somewhere in the scope.
func (c RevokeRights) leavesAck(u meta.User) bool {
	if !c.Ack && c.Privileges()&sql.All != sql.All {
		return false
	}

	u.Grants = slices.Clone(u.Grants)
	scopes := []meta.Grant{c.Grant}
	for i, g := range u.Grants {
		if g.Within(meta.Grant{Database: c.Database, Table: c.Table}) {
			u.Grants[i] = g.Without(c.revoked())
			scopes = append(scopes, g)
		}
	}
	return slices.ContainsFunc(scopes, func(g meta.Grant) bool { return u.MayAck(g.Database, g.Table, g.Of) })
}

// apply removes the privileges from all grants in the scope. It fails if the account would keep one
// through a wider grant, so a successful REVOKE always takes effect.
//
// For example, REVOKE READ ON db.* also removes READ on db.t. REVOKE READ ON db.t fails if the
// account has READ on db.*.
func (c RevokeRights) apply(v *meta.View, now time.Time) meta.Result {
	u := mutableUser(v, c.User)
	switch {
	case u == nil:
		return Reject(errcode.InvalidUser, "Invalid user: %s", c.User)
	case u.Super:
		return Reject(errcode.InvalidUser, "Invalid user: %s is a super user and always has all privileges", c.User)
	}

	scope := meta.Grant{Database: c.Database, Table: c.Table}
	for _, g := range u.Grants {
		wider := !g.Within(scope) && g.Covers(c.Database, c.Table, c.Of)
		if wider && g.Allows()&c.revoked() != 0 {
			return Reject(errcode.Conflict,
				"user %s would keep the privilege through the grant on %s: revoke that grant, then grant the privileges to keep", c.User, g)
		}
	}
	if v.Level.Has(level.Eighth) && c.leavesAck(*u) {
		return Reject(errcode.Conflict, "user %s would keep ACK through a wider grant, or through READ and WRITE together: "+
			"see SHOW GRANTS, revoke one of those, then grant the privileges to keep", c.User)
	}

	recorded := recordsChanges(v, *u) && c.Privileges() != 0
	if recorded {
		forgetRegranted(v, *u)
		recordRemoval(v, u, c.With(c.revoked()), now)
	}
	for i := range u.Grants {
		if g := &u.Grants[i]; g.Within(scope) {
			remaining := g.Without(c.revoked())
			// Allows includes implied privileges: REPLICATE implies READ and WRITE.
			if lost := g.Allows() &^ remaining.Allows(); lost != 0 && !recorded {
				addGrantTombstone(v, *u, g.With(lost), now)
			}
			*g = remaining
		}
	}

	u.Grants = slices.DeleteFunc(u.Grants, func(g meta.Grant) bool { return g.Privileges() == 0 })
	revokeSaved(v, c)
	return meta.Result{}
}

// ForgetTables removes all grants on tables that are being dropped. If Grace is set, it saves
// them for UNDROP.
type ForgetTables struct {
	Database string
	Tables   []string
	Grace    meta.Grace `json:",omitzero"`
}

// apply removes the grants on the dropped tables and on their child tables.
func (c ForgetTables) apply(v *meta.View, now time.Time) meta.Result {
	db, _ := v.Database(c.Database)
	removeGrants(v, db, c.Grace, false, now, func(g meta.Grant) bool {
		return g.Database == c.Database && g.Table != "" && (slices.Contains(c.Tables, g.Table) || slices.Contains(c.Tables, g.Of))
	})
	return meta.Result{}
}

// removeGrants removes from every account the grants that match selects, because db (if withDatabase
// is set) or some of its tables are being dropped. It saves them for UNDROP, unless grace is zero.
//
// The mnode does not see every purge of a table, so removeGrants also cleans up View.SavedGrants. It
// discards the grants whose grace period ended before this drop, and the oldest beyond maxGrants.
func removeGrants(v *meta.View, db meta.Database, grace meta.Grace, withDatabase bool, now time.Time, match func(meta.Grant) bool) {
	saved := slices.DeleteFunc(v.SavedGrants, func(s meta.SavedGrant) bool { return s.Until < grace.Dropped })
	for i, u := range v.Users {
		for _, g := range u.Grants {
			if !match(g) {
				continue
			}
			addGrantTombstone(v, u, g.With(g.Allows()), now)
			if grace != (meta.Grace{}) {
				saved = append(saved, meta.SavedGrant{
					User:         u.Name,
					Grant:        g,
					Grace:        grace,
					WithDatabase: withDatabase,
					Created:      db.Created,
				})
			}
		}
		v.Users[i].Grants = slices.DeleteFunc(v.Users[i].Grants, match)
	}

	v.SavedGrants = saved[max(0, len(saved)-maxGrants):]
}

// restoreDatabaseGrants handles the saved grants of t after UNDROP DATABASE, which may have renamed it.
// Those that DROP DATABASE saved take effect again. Those that an earlier DROP TABLE saved only get
// the new database name, because their table is still in the trash.
func restoreDatabaseGrants(v *meta.View, t meta.TrashedDatabase, newName string, now time.Time) {
	var stillSaved []meta.SavedGrant
	for _, s := range v.SavedGrants {
		if s.In(t.Database) && (!s.WithDatabase || s.Dropped == t.Dropped) {
			s.Database = newName
			if v.IsAlarmOwnerGrant(s.Grant) {
				continue
			}
			if s.WithDatabase {
				GrantRights{s.User, s.Grant}.apply(v, now) // beyond maxGrants the grant is lost
				continue
			}
		}
		stillSaved = append(stillSaved, s)
	}
	v.SavedGrants = stillSaved
}

// ReleaseGrants follows UNDROP or PURGE of a table or super table. It restores the grants that
// were saved at the drop, or discards them.
type ReleaseGrants struct {
	Database string
	Table    string
	Dropped  int64    // time of the drop, which identifies the table in the trash
	Purge    bool     `json:",omitempty"` // discard the grants
	As       string   `json:",omitempty"` // name of a restored copy; it gets the grants, and they also stay saved
	Except   []string `json:",omitempty"` // tables that were not restored; their grants stay saved
}

// apply handles each grant that was saved at the drop, according to the statement:
//
//	UNDROP TABLE t       grant it on t, and delete the saved grant
//	UNDROP TABLE t AS u  grant it on u, and keep the saved grant, because t stays in the trash
//	PURGE TABLE t        delete the saved grant
func (c ReleaseGrants) apply(v *meta.View, now time.Time) meta.Result {
	db, _ := v.Database(c.Database)
	v.SavedGrants = slices.DeleteFunc(v.SavedGrants, func(s meta.SavedGrant) bool {
		if !s.EndedBy(db, c.Table, c.Dropped) || slices.Contains(c.Except, s.Table) {
			return false
		}
		s.Table = cmp.Or(c.As, s.Table) // s is a copy
		if !c.Purge {
			GrantRights{s.User, s.Grant}.apply(v, now) // beyond maxGrants the grant is lost
		}
		return c.As == ""
	})
	return meta.Result{}
}

// revokeSaved removes a privilege from the saved grants that overlap the scope of a REVOKE.
// A wider saved grant loses it too, as it must not return with UNDROP.
func revokeSaved(v *meta.View, c RevokeRights) {
	for i := range v.SavedGrants {
		if s := &v.SavedGrants[i]; s.User == c.User && (s.Within(c.Grant) || s.Covers(c.Database, c.Table, c.Of)) {
			s.Grant = s.Without(c.revoked())
		}
	}
	v.SavedGrants = slices.DeleteFunc(v.SavedGrants, func(s meta.SavedGrant) bool { return s.Privileges() == 0 })
}

// maxGrantTombstones bounds View.GrantTombstones.
const maxGrantTombstones = 4096

// addGrantTombstone records that u has lost grant g, or that u was dropped if g is zero. It replaces
// the tombstone for the same grant, or all tombstones of a dropped user.
//
// A tombstone applies only to accounts created at or before its time. Its time is therefore at least
// u.Created, which may come from another cluster whose clock is ahead.
func addGrantTombstone(v *meta.View, u meta.User, g meta.Grant, now time.Time) {
	list := slices.DeleteFunc(v.GrantTombstones, func(t meta.GrantTombstone) bool {
		return t.User == u.Name && (t.Grant == g || g == meta.Grant{})
	})

	// Discarding a tombstone could let a revoked privilege return. A full list instead merges its two
	// oldest into one without a user, which blocks imports for all accounts created up to then.
	if len(list) >= maxGrantTombstones {
		list = slices.Replace(list, 0, 2, meta.GrantTombstone{At: later(list[0].At, list[1].At)})
	}

	list = append(list, meta.GrantTombstone{User: u.Name, Grant: g, At: later(now, u.Created)})
	v.GrantTombstones = list
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
