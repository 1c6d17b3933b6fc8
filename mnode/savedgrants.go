package mnode

import (
	"cmp"
	"slices"
	"time"
)

// SavedGrant is a grant on a database or table in the trash. It allows nothing until UNDROP
// restores it. REVOKE and DROP USER remove it as they remove a live grant.
type SavedGrant struct {
	User string
	Grant
	Grace // of the drop that ended the grant

	WithDatabase bool      `json:",omitempty"` // that drop was DROP DATABASE
	Created      time.Time // of the database; unlike the name, it survives UNDROP ... AS
}

// forgetGrants ends the grants in db that gone selects, and saves them if the drop has a grace
// period. It also discards saved grants whose grace period has ended, and the oldest ones
// beyond maxGrants: the mnode does not see every purge of a table.
func (v *View) forgetGrants(db Database, grace Grace, withDatabase bool, now time.Time, gone func(Grant) bool) {
	saved := slices.DeleteFunc(v.SavedGrants, func(s SavedGrant) bool { return s.Until < grace.Dropped })
	for i, u := range v.Users {
		for _, g := range u.Grants {
			if !gone(g) {
				continue
			}
			v.withdraw(u, g.With(g.allows()), now)
			if grace != (Grace{}) {
				saved = append(saved, SavedGrant{u.Name, g, grace, withDatabase, db.Created})
			}
		}
		v.Users[i].Grants = slices.DeleteFunc(v.Users[i].Grants, gone)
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
func (v *View) restoreDatabaseGrants(t Trashed, as string, now time.Time) {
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
	Except   []string `json:",omitempty"` // tables that did not come back; their grants stay saved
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
func (v *View) revokeSaved(c RevokeRights) {
	for i := range v.SavedGrants {
		if s := &v.SavedGrants[i]; s.User == c.User && (s.within(c.Grant) || s.covers(c.Database, c.Table, c.Of)) {
			s.Grant = s.without(c.privileges())
		}
	}
	v.SavedGrants = slices.DeleteFunc(v.SavedGrants, func(s SavedGrant) bool { return s.privileges() == 0 })
}
