package vnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file reports which rows the local disk has lost. The store tracks damage by file and
// series, its ID for the rows of one table. Damage translates that to a table name and dates, and
// adds why the repair (repair.go) has failed. It changes nothing, and is safe for concurrent use.

// Damage describes the unrepaired corruption in the files of a replica.
type Damage struct {
	Problem string // the first problem found; empty if there is none

	// The other fields are set only if lost rows cannot be fetched from another replica.
	Reason string   // why the repair failed
	First  LostRows // the first damaged range
	Ranges int      // total number of damaged ranges
	// SnapshotBlocked is true if another replica needs a snapshot of this one, which the damage blocks.
	SnapshotBlocked bool
}

// LostRows is a time range of a table in which rows may be missing.
type LostRows struct {
	Table       string
	Time        string // the name of the timestamp column
	Dropped     bool   // the table is in the trash
	First, Last string // timestamps in a format that SQL accepts
}

// String describes the rows for an error message or an alarm.
func (l LostRows) String() string {
	return fmt.Sprintf("rows of table %s from %s to %s", l.Table, l.First, l.Last)
}

// Damage returns the current damage of the replica, or the zero Damage if there is none.
func (v *Vnode) Damage() (d Damage) {
	s := v.current.Load()
	reason := s.repairs.failure.Load()
	// Report the first file whose rows cannot be fetched, or else the first damaged file. The loop runs
	// backwards, so that an earlier file overwrites a later one.
	for _, file := range slices.Backward(s.store.Damage()) {
		if len(file.Ranges) > 0 && reason != nil {
			d = Damage{Problem: file.Reason, Reason: *reason, First: s.describe(file.Ranges[0]), Ranges: d.Ranges + len(file.Ranges)}
			d.SnapshotBlocked = s.repairs.snapshotBlocked.Load()
		} else if d.Ranges == 0 {
			d.Problem = file.Reason
		}
	}
	return d
}

// describe converts a damaged range to the form that is shown to users.
func (s *state) describe(lost store.DamagedRange) LostRows {
	text := func(ts int64) string { return s.cfg.Precision.Time(ts).UTC().Format(time.RFC3339Nano) }
	l := LostRows{First: text(lost.From), Last: text(lost.To - 1), Dropped: true}
	owners, _ := catalog.ReadSeriesOwners(s.Records()) // apply.Load has checked all records
	if t := s.Catalog().Stored(owners.Table(lost.Series)); t != nil {
		live := s.Catalog().Table(t.Name)
		l.Table, l.Time, l.Dropped = t.Name, t.Schema().All()[0].Name, live == nil || live.ID != t.ID
	}
	return l
}
