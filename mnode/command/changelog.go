package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands about the change log (meta.View.ChangeLog).

const (
	// maxExempt bounds the tables of one database that have CHANGES 0. A backup lists them in one statement.
	maxExempt = 256
	// maxErasures bounds meta.Database.Erasures. The records of a forgotten one end with the log's KEEP.
	maxErasures = 1024
)

// SetChanges sets CHANGES of a table or super table, or of a database if Table is empty.
type SetChanges struct {
	Database, Table string
	On              bool
}

func (c SetChanges) apply(v *meta.View, _ time.Time) meta.Result {
	db := mutableDatabase(v, c.Database)
	if db == nil {
		return Reject(errcode.NoDatabase, "Database not exist: %s", c.Database)
	}

	o := &db.Changes
	at, isExempt := slices.BinarySearch(o.Exempt, c.Table)
	switch {
	case c.Table == "":
		o.Off = !c.On
	case c.On && isExempt:
		o.Exempt = slices.Concat(o.Exempt[:at], o.Exempt[at+1:])
	case c.On, isExempt: // no change
	case len(o.Exempt) >= maxExempt:
		return Reject(errcode.Invalid,
			"Invalid parameters: %d tables of %s have CHANGES 0, which is the limit: set it on their super table, or on the database",
			maxExempt, c.Database)
	default:
		o.Exempt = slices.Concat(o.Exempt[:at], []string{c.Table}, o.Exempt[at:])
	}
	return meta.Result{}
}

// SetDiskPercent sets DISK_PERCENT of the change log.
type SetDiskPercent struct {
	Database string
	Percent  int
}

func (c SetDiskPercent) apply(v *meta.View, _ time.Time) meta.Result {
	if !v.IsChangeLog(c.Database) || c.Percent < 1 {
		return Reject(errcode.DatabaseOpt, "Invalid database option: only the change log has DISK_PERCENT, and %s is not it", c.Database)
	}
	return changeDatabase(v, c.Database, func(db *meta.Database) { db.Changes.DiskPercent = c.Percent })
}

// NoteMerge sets meta.Database.Merged.
type NoteMerge struct{ Database string }

func (c NoteMerge) apply(v *meta.View, now time.Time) meta.Result {
	return changeDatabase(v, c.Database, func(db *meta.Database) { db.Merged = now })
}

// beginErasure notes that the records of a database must be deleted.
func beginErasure(v *meta.View, t meta.TrashedDatabase) {
	log, exists := v.ChangeLog()
	if !exists {
		return
	}
	list := append(slices.Clone(log.Erasures), t.Life())
	if t.RenamedFrom.Name != "" {
		list = append(list, t.RenamedFrom)
	}
	mutableDatabase(v, log.Name).Erasures = list[max(0, len(list)-maxErasures):]
}

// EndErasure records that the records of one of meta.Database.Erasures are deleted.
type EndErasure struct{ Life meta.Life }

func (c EndErasure) apply(v *meta.View, _ time.Time) meta.Result {
	if log, exists := v.ChangeLog(); exists {
		rest := slices.DeleteFunc(slices.Clone(log.Erasures), func(l meta.Life) bool {
			return l.Name == c.Life.Name && l.Created.Equal(c.Life.Created)
		})
		mutableDatabase(v, log.Name).Erasures = append([]meta.Life(nil), rest...)
	}
	return meta.Result{}
}
