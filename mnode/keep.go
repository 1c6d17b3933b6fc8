package mnode

import (
	"cmp"
	"math"
	"time"
)

// KEEP has to change at the same entry on all replicas of a vgroup. So every replica begins
// with the KEEP that its database was created with, whenever it is made, and each change is a
// Definition: it goes through the log of every vgroup.

// FirstKeep is how long a vgroup keeps rows until its log says otherwise.
func (o Options) FirstKeep() time.Duration { return KeepOf(cmp.Or(o.FirstKeepMinutes, o.KeepMinutes)) }

// KeepOf is a KEEP of so many minutes; what is longer than a Duration is for ever.
func KeepOf(minutes int64) time.Duration {
	return time.Duration(min(minutes, math.MaxInt64/int64(time.Minute))) * time.Minute
}

// alterKeep notes another KEEP of a database that exists.
func (v *View) alterKeep(database string, minutes int64) error {
	db := v.databaseNamed(database)
	o := db.Options
	if minutes < minutesPerDay && o.KeepMinutes >= minutesPerDay { // "6m" for half a year would remove everything
		return fail(CodeOptions, "Invalid database options: KEEP of %d minutes would remove nearly all rows of %s: give days, at least 1", minutes, database)
	}
	o.FirstKeepMinutes = cmp.Or(o.FirstKeepMinutes, o.KeepMinutes)
	o.KeepMinutes, o.DurationMinutes = minutes, min(o.DurationMinutes, minutes) // as CREATE DATABASE wants them
	if err := o.Check(); err != nil {
		return err
	}
	db.Options = o
	return nil
}
