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

// An Erasure lists the records of a database that has left the trash, until they are deleted from the change log.
type Erasure struct {
	Database         string
	Created, Dropped time.Time // another database of that name may have records from other times
}

// HasNamesake reports whether a database of this name exists, or is in the trash.
func (v *View) HasNamesake(name string) bool {
	_, exists := v.Database(name)
	return exists || slices.ContainsFunc(v.Trash, func(t TrashedDatabase) bool { return t.Name == name })
}

// ForChangeLog returns u with the rights that it has on the change log. A grant there gives at most READ, and only on the
// records of the databases that u may read entirely.
func (v *View) ForChangeLog(u User) User {
	onLog := func(g Grant) bool { return v.IsChangeLog(g.Database) }
	if !slices.ContainsFunc(u.Grants, onLog) || u.MayRead("", "", "") {
		return u
	}

	log, _ := v.ChangeLog()
	grants := slices.DeleteFunc(slices.Clone(u.Grants), onLog)
	for _, db := range v.Databases {
		if u.MayRead(log.Name, db.Name, "") && u.MayRead(db.Name, "", "") {
			grants = append(grants, Grant{Database: log.Name, Table: db.Name, Read: true})
		}
	}
	slices.SortFunc(grants, CompareGrants)
	u.Grants = grants
	return u
}
