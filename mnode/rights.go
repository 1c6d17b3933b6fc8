package mnode

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file holds the grants of accounts: the access checks, GRANT and REVOKE, and the grants that
// are saved while their database or table is in the trash. User.Grants is sorted and has at most
// one Grant per database and table. Removing a privilege records a GrantTombstone, so that a pipe
// does not import it again (user_import.go).

// A Grant gives an account privileges on one table, one database or all databases.
type Grant struct {
	Database string `json:",omitempty"` // empty: all current and future databases
	Table    string `json:",omitempty"` // empty: all current and future tables
	// Of is the super table of Table, if any. Dropping it also removes the grant.
	Of    string `json:",omitempty"`
	Read  bool   `json:",omitempty"`
	Write bool   `json:",omitempty"`
	// Replicate opens the pipe and restore endpoints. They can read and change every
	// row, so it includes Read and Write, and is never granted on a single table.
	Replicate bool `json:",omitempty"`
}

// With returns a grant of exactly the privileges p on the scope of g.
func (g Grant) With(p sql.Privilege) Grant {
	g.Read, g.Write, g.Replicate = p&sql.Read != 0, p&sql.Write != 0, p&sql.Replication != 0
	return g
}

// privileges returns the privileges that g names.
func (g Grant) privileges() (p sql.Privilege) {
	if g.Read {
		p |= sql.Read
	}
	if g.Write {
		p |= sql.Write
	}
	if g.Replicate {
		p |= sql.Replication
	}
	return p
}

// allows returns the privileges that g names or includes.
func (g Grant) allows() sql.Privilege {
	if g.Replicate {
		return sql.All | sql.Replication
	}
	return g.privileges()
}

// without returns g without the privileges p, and without those that include one of them.
func (g Grant) without(p sql.Privilege) Grant {
	if p != 0 {
		p |= sql.Replication
	}
	return g.With(g.privileges() &^ p)
}

// allowed returns the privileges of an account on a table, or on a whole database if table is
// empty.
func (u User) allowed(database, table, of string) (p sql.Privilege) {
	if u.Super {
		return sql.All | sql.Replication
	}
	for _, g := range u.Grants {
		if g.covers(database, table, of) {
			p |= g.allows()
		}
	}
	return p
}

// maxGrants limits the total number of grants, because they are sent to every host on every change.
const maxGrants = 16384

// covers reports whether g applies to a table, or to the whole database if table is empty. of is
// the table's super table, if any: a grant on a super table covers all its child tables.
func (g Grant) covers(database, table, of string) bool {
	return g.Database == "" || g.Database == database &&
		(g.Table == "" || table != "" && (g.Table == table || g.Table == of))
}

// within reports whether the scope of g is contained in the scope of w.
func (g Grant) within(w Grant) bool {
	return w.Database == "" || w.Database == g.Database && (w.Table == "" || w.Table == g.Table || w.Table == g.Of)
}

func compareGrants(a, b Grant) int {
	return cmp.Or(cmp.Compare(a.Database, b.Database), cmp.Compare(a.Table, b.Table))
}

// String returns the scope of g in GRANT syntax.
func (g Grant) String() string {
	return cmp.Or(g.Database, "*") + "." + cmp.Or(g.Table, "*")
}

// MayRead reports whether an account may read a table, or all tables of a database if table is
// empty. of is the table's super table, if any.
func (u User) MayRead(database, table, of string) bool {
	return u.allowed(database, table, of)&sql.Read != 0
}

// MayWrite is like MayRead, for the WRITE privilege.
func (u User) MayWrite(database, table, of string) bool {
	return u.allowed(database, table, of)&sql.Write != 0
}

// MayReplicate reports whether an account has REPLICATE on a database, or on all if the name is
// empty.
func (u User) MayReplicate(database string) bool {
	return u.allowed(database, "", "")&sql.Replication != 0
}

// MaySee reports whether an account may see the name and schema of a table or database. That
// requires a grant that covers it or, for a database, a grant on one of its tables.
func (u User) MaySee(database, table, of string) bool {
	return u.Super || slices.ContainsFunc(u.Grants, func(g Grant) bool {
		return g.covers(database, table, of) || table == "" && g.Database == database
	})
}

// nameWord matches the name of a database in a text, or a part of one that has spaces or
// punctuation.
var nameWord = regexp.MustCompile("[^\\s.,:;()'\"`]+")

// Masker returns a function that replaces with *** the names of the databases that user may not
// see. It is for free text, such as alarms, that every account with SYSINFO may read.
func (v *View) Masker(user string) func(text string) string {
	account, _ := v.User(user)
	names := slices.Clone(v.DroppedNames)
	for _, g := range v.Groups {
		names = append(names, g.Database)
	}
	masks := map[string]string{}
	for _, name := range slices.Compact(names) {
		if !account.MaySee(name, "", "") {
			for _, w := range nameWord.FindAllString(name, -1) {
				masks[w] = "***"
			}
		}
	}
	return func(text string) string {
		return nameWord.ReplaceAllStringFunc(text, func(w string) string { return cmp.Or(masks[w], w) })
	}
}

// ByTable reports whether an account has table-level grants in a database. If so, access checks
// need the super table of each table.
func (u User) ByTable(database string) bool {
	return slices.ContainsFunc(u.Grants, func(g Grant) bool { return g.Database == database && g.Table != "" })
}

func (c GrantRights) apply(v *View, _ time.Time) Result {
	u := mutableUser(v, c.User)
	_, known := v.Database(c.Database)
	at := Grant{Database: c.Database, Table: c.Table, Of: c.Of}
	switch {
	case u == nil:
		return reject(CodeInvalidUser, "Invalid user: %s", c.User)
	case c.privileges() == 0, at.Table != "" && (at.Database == "" || c.Replicate), strings.ContainsRune(c.Database+c.Table, 0):
		return reject(CodeParameter, "Invalid parameters: the grant has no privileges, or is not valid on %s", at)
	case c.Database != "" && !known:
		return reject(CodeNoDatabase, "Database not exist: %s", c.Database)
	case u.Super:
		return Result{} // a superuser already has all privileges
	}
	i, found := slices.BinarySearchFunc(u.Grants, at, compareGrants)
	if !found {
		if countGrants(v) >= maxGrants {
			return reject(CodeInvalidUser, "too many grants: there are %d; grant whole databases instead of tables", maxGrants)
		}
		u.Grants = slices.Insert(u.Grants, i, at)
	}
	u.Grants[i] = at.With(u.Grants[i].privileges() | c.privileges())
	return Result{}
}

func countGrants(v *View) int {
	n := 0
	for _, u := range v.Users {
		n += len(u.Grants)
	}
	return n
}

// apply removes the privileges from all grants in the scope. It fails if the account would keep one
// through a wider grant, so a successful REVOKE always takes effect.
func (c RevokeRights) apply(v *View, now time.Time) Result {
	u := mutableUser(v, c.User)
	switch {
	case u == nil:
		return reject(CodeInvalidUser, "Invalid user: %s", c.User)
	case u.Super:
		return reject(CodeInvalidUser, "Invalid user: %s is a super user and always has all privileges", c.User)
	}
	from := Grant{Database: c.Database, Table: c.Table}
	for _, g := range u.Grants {
		wider := !g.within(from) && g.covers(c.Database, c.Table, c.Of)
		if wider && g.allows()&c.privileges() != 0 {
			return reject(CodeConflict, "user %s would keep the privilege through the grant on %s: revoke that grant, then grant the privileges to keep", c.User, g)
		}
	}
	for i := range u.Grants {
		if g := &u.Grants[i]; g.within(from) {
			rest := g.without(c.privileges())
			if lost := g.allows() &^ rest.allows(); lost != 0 {
				addGrantTombstone(v, *u, g.With(lost), now)
			}
			*g = rest
		}
	}
	u.Grants = slices.DeleteFunc(u.Grants, func(g Grant) bool { return g.privileges() == 0 })
	revokeSaved(v, c)
	return Result{}
}

// apply removes the grants on the dropped tables and on their child tables.
func (c ForgetTables) apply(v *View, now time.Time) Result {
	db, _ := v.Database(c.Database)
	removeGrants(v, db, c.Grace, false, now, func(g Grant) bool {
		return g.Database == c.Database && g.Table != "" && (slices.Contains(c.Tables, g.Table) || slices.Contains(c.Tables, g.Of))
	})
	return Result{}
}

// Granted reports whether any account has a grant on one of tables or on one of their child tables.
func (v *View) Granted(database string, tables []string) bool {
	return slices.ContainsFunc(v.Users, func(u User) bool {
		return slices.ContainsFunc(u.Grants, func(g Grant) bool {
			return g.Database == database && g.Table != "" && (slices.Contains(tables, g.Table) || slices.Contains(tables, g.Of))
		})
	})
}

// SavedGrant is a grant on a database or table in the trash. It allows nothing until UNDROP
// restores it. REVOKE and DROP USER remove it as they remove a live grant.
type SavedGrant struct {
	User string
	Grant
	Grace // of the drop that ended the grant

	WithDatabase bool      `json:",omitempty"` // that drop was DROP DATABASE
	Created      time.Time // of the database; unlike the name, it survives UNDROP ... AS
}

// removeGrants removes the grants in db that match selects, and saves them if the drop has a grace
// period. It also discards saved grants whose grace period has ended, and the oldest ones
// beyond maxGrants: the mnode does not see every purge of a table.
func removeGrants(v *View, db Database, grace Grace, withDatabase bool, now time.Time, match func(Grant) bool) {
	saved := slices.DeleteFunc(v.SavedGrants, func(s SavedGrant) bool { return s.Until < grace.Dropped })
	for i, u := range v.Users {
		for _, g := range u.Grants {
			if !match(g) {
				continue
			}
			addGrantTombstone(v, u, g.With(g.allows()), now)
			if grace != (Grace{}) {
				saved = append(saved, SavedGrant{u.Name, g, grace, withDatabase, db.Created})
			}
		}
		v.Users[i].Grants = slices.DeleteFunc(v.Users[i].Grants, match)
	}
	v.SavedGrants = saved[max(0, len(saved)-maxGrants):]
}

func (s SavedGrant) in(db Database) bool { return s.Database == db.Name && s.Created.Equal(db.Created) }

// EndedBy reports whether the grant was saved when this table or super table of db was dropped.
func (s SavedGrant) EndedBy(db Database, table string, dropped int64) bool {
	return s.in(db) && !s.WithDatabase && s.Dropped == dropped && (s.Table == table || s.Of == table)
}

// restoreDatabaseGrants restores the grants that ended with t, which is live again under the
// name as. The grants of the tables in its own trash stay saved, under that name.
func restoreDatabaseGrants(v *View, t Trashed, as string, now time.Time) {
	var rest []SavedGrant
	for _, s := range v.SavedGrants {
		if s.in(t.Database) && (!s.WithDatabase || s.Dropped == t.Dropped) {
			if s.Database = as; s.WithDatabase {
				GrantRights{s.User, s.Grant}.apply(v, now) // beyond maxGrants the grant is lost
				continue
			}
		}
		rest = append(rest, s)
	}
	v.SavedGrants = rest
}

// ReleaseGrants follows UNDROP or PURGE of a table or super table. It restores the grants that
// were saved at the drop, or discards them.
type ReleaseGrants struct {
	Database string
	Table    string
	Dropped  int64
	Purge    bool     `json:",omitempty"`
	As       string   `json:",omitempty"` // a copy gets the grants, and they also stay saved
	Except   []string `json:",omitempty"` // tables that were not restored; their grants stay saved
}

func (c ReleaseGrants) apply(v *View, now time.Time) Result {
	db, _ := v.Database(c.Database)
	v.SavedGrants = slices.DeleteFunc(v.SavedGrants, func(s SavedGrant) bool {
		if !s.EndedBy(db, c.Table, c.Dropped) || slices.Contains(c.Except, s.Table) {
			return false
		}
		if s.Table = cmp.Or(c.As, s.Table); !c.Purge {
			GrantRights{s.User, s.Grant}.apply(v, now) // beyond maxGrants the grant is lost
		}
		return c.As == ""
	})
	return Result{}
}

// revokeSaved removes a privilege from the saved grants that overlap the scope of a REVOKE.
// A wider saved grant loses it too, as it must not return with UNDROP.
func revokeSaved(v *View, c RevokeRights) {
	for i := range v.SavedGrants {
		if s := &v.SavedGrants[i]; s.User == c.User && (s.within(c.Grant) || s.covers(c.Database, c.Table, c.Of)) {
			s.Grant = s.without(c.privileges())
		}
	}
	v.SavedGrants = slices.DeleteFunc(v.SavedGrants, func(s SavedGrant) bool { return s.privileges() == 0 })
}
