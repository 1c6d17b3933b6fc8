package mnode

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A database in the trash has released its name, and its grants are saved. Its vgroups serve no
// clients but are maintained like all others, for example when a host is replaced.
//
//	     DropDatabase with a Grace           PurgeDatabase
//	live ─────────────────────────▶ trash ─────────────────▶ vgroups dropping
//	  ▲                               │
//	  └─────── UndropDatabase ────────┘

// Grace is the grace period of a dropped object, in Unix milliseconds. Dropped also distinguishes
// objects of the same name in the trash. The zero value means that the object is not kept.
type Grace struct{ Dropped, Until int64 }

// Trashed is a database in the trash.
type Trashed struct {
	Database
	Grace
	Definitions []Definition `json:",omitempty"` // unfinished at the drop; resumed by UNDROP
}

// The trash is bounded, because a vgroup in it uses as much memory as a live one. When it is full,
// the shortest-lived database is purged, so that scratch databases do not evict real ones.
const (
	maxTrashed = 16
	maxScratch = 3 // a script may create and drop one every second
)

// lifetime returns the time between the creation of the database and its drop.
func lifetime(t Trashed) time.Duration { return time.UnixMilli(t.Dropped).Sub(t.Created) }

func isScratch(t Trashed) bool { return lifetime(t) < time.Hour }

type (
	// UndropDatabase restores the database identified by Name and Dropped under the name As.
	UndropDatabase struct {
		Name    string
		Dropped int64
		As      string
	}

	// PurgeDatabase permanently removes a database from the trash.
	PurgeDatabase struct {
		Name    string
		Dropped int64
	}
)

// moveToTrash moves db to the trash. It returns g with Dropped made unique for the name.
func moveToTrash(v *View, db Database, g Grace) Grace {
	for trashIndex(v, db.Name, g.Dropped) >= 0 { // the clocks of hosts differ
		g.Dropped++
	}
	t := Trashed{Database: db, Grace: g}
	scratch := len(v.Trash) - len(slices.DeleteFunc(slices.Clone(v.Trash), isScratch))
	if len(v.Trash) >= maxTrashed || isScratch(t) && scratch >= maxScratch {
		shortest := slices.MinFunc(v.Trash, func(a, b Trashed) int { return cmp.Compare(lifetime(a), lifetime(b)) })
		purge(v, trashIndex(v, shortest.Name, shortest.Dropped))
	}
	for _, d := range v.Definitions {
		if d.Database == db.Name {
			t.Definitions = append(t.Definitions, d)
		}
	}
	v.Trash = append(v.Trash, t)
	return g
}

// trashIndex returns the index of a database in v.Trash, or -1.
func trashIndex(v *View, name string, dropped int64) int {
	return slices.IndexFunc(v.Trash, func(t Trashed) bool { return t.Name == name && t.Dropped == dropped })
}

// NotInTrash returns the error for an UNDROP or PURGE of a database that is not in the trash.
func NotInTrash(name string) *Error {
	return fail(CodeNoDatabase, "Database not exist: no matching dropped database %s is in the trash: see SHOW DROPPED DATABASES", name)
}

func (c UndropDatabase) apply(v *View, now time.Time) Result {
	i := trashIndex(v, c.Name, c.Dropped)
	if i < 0 {
		return Result{Err: NotInTrash(c.Name)}
	}
	if err := checkDatabaseName(c.As); err != nil {
		return rejectWith(err)
	}
	if _, taken := v.Database(c.As); taken {
		return reject(CodeDatabaseExists, "Database already exists: %s; restore the dropped database under another name: UNDROP DATABASE %s AS %s_old", c.As, c.Name, c.As)
	}
	t := v.Trash[i]
	v.Trash = slices.Delete(v.Trash, i, i+1)
	db := t.Database
	db.Name, db.NoReplicate = c.As, db.NoReplicate || c.As != c.Name // as with restore --as, pipes skip a renamed copy
	addDatabase(v, db)
	restoreDatabaseGrants(v, t, c.As, now)
	for _, n := range t.Groups {
		mutableGroup(v, n).Database = c.As
	}
	for _, d := range t.Definitions {
		d.Database = c.As
		v.Definitions = append(v.Definitions, d)
	}
	slices.SortFunc(v.Definitions, func(a, b Definition) int { return cmp.Compare(a.Number, b.Number) })
	return Result{}
}

func (c PurgeDatabase) apply(v *View, _ time.Time) Result {
	i := trashIndex(v, c.Name, c.Dropped)
	if i < 0 {
		return Result{Err: NotInTrash(c.Name)}
	}
	purge(v, i)
	return Result{}
}

func purge(v *View, i int) {
	db := v.Trash[i].Database
	dropGroups(v, db)
	v.SavedGrants = slices.DeleteFunc(v.SavedGrants, func(s SavedGrant) bool { return s.in(db) })
	v.Trash = slices.Delete(v.Trash, i, i+1)
}

// InTrash reports whether a group belongs to a database in the trash.
func (v *View) InTrash(g id.Group) bool { return v.trashedWith(g) != nil }

func (v *View) trashedWith(g id.Group) *Trashed {
	for i := range v.Trash {
		if slices.Contains(v.Trash[i].Groups, g) {
			return &v.Trash[i]
		}
	}
	return nil
}

// DatabaseOf returns the database of a vgroup, even if it is in the trash.
func (v *View) DatabaseOf(g Group) (Database, bool) {
	if t := v.trashedWith(g.ID); t != nil {
		return t.Database, true
	}
	return v.Database(g.Database)
}

// noLeaderMessage returns the message for a group without a leader. Users do not see groups in the
// trash, so for those it also explains how to end the wait.
func noLeaderMessage(v *View, g id.Group) string {
	if t := v.trashedWith(g); t != nil {
		return fmt.Sprintf("group %d of the dropped database %s (if it is no longer needed, run PURGE DATABASE %[2]s ID %d) has no master", g, t.Name, t.Dropped)
	}
	return fmt.Sprintf("group %d has no master", g)
}

// dnodeNeededError returns the error for dropping or restoring a dnode that t depends on. The message includes
// the ID of the drop, because a live database may have the same name.
func dnodeNeededError(t *Trashed, n id.Host) *Error {
	return fail(CodeConflict, "dnode %d is needed for the dropped database %s, which is kept until %s: wait, or if it is no longer needed, run PURGE DATABASE %s ID %d",
		n, t.Name, time.UnixMilli(t.Until).UTC().Format(time.RFC3339), t.Name, t.Dropped)
}
