package meta

import (
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file identifies the change log, the database in which package node/changelog records replaced values. The log has a
// super table for each other database, with that database's name.

// changeLogName is the name of the change log, unless a user's database has it.
const changeLogName = "change_log"

// IsChangeLogName reports whether View.ChangeLog can return a database with this name.
func IsChangeLogName(name string) bool { return strings.TrimRight(name, "_") == changeLogName }

// ChangeLog returns the change log. If none exists, only the Name of the result is set: that is the first free one of
// change_log, change_log_, change_log__ and so on.
//
// Only the log has the option DISK_PERCENT, which therefore identifies it, also after a restore.
func (v *View) ChangeLog() (_ Database, exists bool) {
	free := changeLogName
	first, _ := slices.BinarySearchFunc(v.Databases, free, func(db Database, name string) int { return strings.Compare(db.Name, name) })
	for i := first; i < len(v.Databases) && strings.HasPrefix(v.Databases[i].Name, changeLogName); i++ {
		db := &v.Databases[i]
		if IsChangeLogName(db.Name) && db.Changes.DiskPercent != 0 && db.Options.TimeUnit() == col.Nanosecond {
			return *db, true
		}
		if db.Name == free {
			free += "_"
		}
	}
	return Database{Name: free}, false
}

// IsChangeLog reports whether the change log has this name.
func (v *View) IsChangeLog(name string) bool {
	if !IsChangeLogName(name) {
		return false
	}
	log, exists := v.ChangeLog()
	return exists && log.Name == name
}

// A Life is the time in which a database had a name. Records belong to the name, so those of a dropped database
// are told from those of its namesake by their time.
type Life struct {
	Name             string
	Created, Dropped time.Time
}

// Life returns the life that the drop has ended.
func (t TrashedDatabase) Life() Life { return Life{t.Name, t.Created, time.UnixMilli(t.Dropped).UTC()} }

// Continues reports whether db may have the rows of a database or table that was dropped at this time, because a restore or an
// UNDROP has written into db since. The records of those rows then stay with the name.
func (db Database) Continues(dropped time.Time) bool { return db.Merged.After(dropped) }

// FormerLives returns the lives of the other databases that have had this name, and may still have records. It omits
// those that the present database continues.
func (v *View) FormerLives(name string) []Life {
	log, _ := v.ChangeLog()
	lives := slices.Clone(log.Erasures)
	for _, t := range v.Trash {
		lives = append(lives, t.Life(), t.RenamedFrom)
	}
	for i := range v.Databases {
		lives = append(lives, v.Databases[i].RenamedFrom)
	}

	db, _ := v.Database(name)
	return slices.DeleteFunc(lives, func(l Life) bool { return l.Name != name || db.Continues(l.Dropped) })
}

// ForChangeLog returns u with the rights that it has on the change log. A grant there gives at most READ, and only on the
// records of the databases that u may read entirely, and that have no FormerLives.
func (v *View) ForChangeLog(u User) User {
	onLog := func(g Grant) bool { return v.IsChangeLog(g.Database) }
	if !slices.ContainsFunc(u.Grants, onLog) || u.MayRead("", "", "") {
		return u
	}

	log, _ := v.ChangeLog()
	grants := slices.DeleteFunc(slices.Clone(u.Grants), onLog)
	for _, db := range v.Databases {
		if u.MayRead(log.Name, db.Name, "") && u.MayRead(db.Name, "", "") && len(v.FormerLives(db.Name)) == 0 {
			grants = append(grants, Grant{Database: log.Name, Table: db.Name, Read: true})
		}
	}
	slices.SortFunc(grants, CompareGrants)
	u.Grants = grants
	return u
}
