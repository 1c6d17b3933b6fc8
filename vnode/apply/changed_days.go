package apply

import (
	"cmp"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
)

// This file keeps catalog.DayVersions: for each UTC day of timestamps, the log entry that last changed its
// rows. Statements collect the days that they change in changedDays, and the end of their entry stores the
// new versions. An incremental backup then reads only the days whose version has changed.
//
// A write names its days. A DELETE, DROP or ALTER does not, and finding the days of a table's rows would
// need I/O, which Apply must not do. But each row of a table was written after the table was created, so it lies in a
// day that has changed since. The statement changes all those days within its range. For example:
//
//	entry  statement                                   1 May  2 May  3 May  4 May
//	10     INSERT INTO a, for 1, 2 and 3 May             10     10     10      -
//	20     CREATE TABLE b                                10     10     10      -
//	30     INSERT INTO b, for 2 May                      10     30     10      -
//	40     INSERT INTO a, for 4 May                      10     30     10     40
//	50     DELETE FROM b, for 1 to 3 May                 10     50     10     40
//	60     DROP TABLE b                                  10     60     10     60
//
// Entry 60 changes 4 May, although b has no row there. That costs the next backup a day's reading, and
// loses nothing.
//
// Invariant: a statement that changes the visible rows of a day, or the definition of a table that has such
// rows, calls one of the change methods. Only the extension of a super table is exempt.

// changedDays is what the current entry has changed.
type changedDays struct {
	days   block.Ranges // the days that have certainly changed, such as those of written rows
	latest block.Range  // the part of days that was added last; nearly all rows of a collector lie in it

	// The statements that change existing rows give only these bounds, which saveChangedDays turns into days.
	// For entry 50 above, within is 1 to 3 May, and object is b.
	within block.Ranges     // the days of their time ranges
	object catalog.ObjectID // the oldest of their tables and super tables; zero if there is no such statement
}

// maxFutureDays bounds the number of versions. The days that are further ahead share one, and KEEP
// bounds those in the past.
const maxFutureDays = 366

// changeDays records a change of the timestamps from first to last.
func (a *applier) changeDays(first, last int64) {
	if latest := a.changed.latest; first < latest.From || last >= latest.To {
		a.addChangedDays(first, last)
	}
}

func (a *applier) addChangedDays(first, last int64) {
	a.changed.latest = a.daysOf(first, last)
	a.changed.days = a.changed.days.Add(a.changed.latest)
}

// daysOf returns the whole days that contain the timestamps from first to last.
func (a *applier) daysOf(first, last int64) block.Range {
	cfg := &a.state.cfg
	days := cfg.Days(cfg.DayOf(first), cfg.DayOf(last))
	today := cfg.DayOf(cfg.Precision.Of(a.header.First.Time()))
	if horizon := cfg.Days(today, today+maxFutureDays).To; days.To > horizon {
		days = block.Range{From: min(days.From, horizon), To: math.MaxInt64}
	}
	return days
}

// changeBlock records the rows of a block. times holds their timestamps, or is nil. The days between a
// late row and the current ones do not change.
func (a *applier) changeBlock(h *block.Header, times []int64) {
	if times == nil {
		a.changeDays(h.First, h.Last)
	}
	for _, ts := range times {
		a.changeDays(ts, ts)
	}
}

// changeRowsOf records a change of the rows that a table or super table has in span.
func (a *applier) changeRowsOf(of catalog.ObjectID, span block.Range) {
	a.changed.within = a.changed.within.Add(a.daysOf(span.From, span.To-1))
	a.changed.object = min(cmp.Or(a.changed.object, of), of)
}

// changeObject records a change of all rows of a table or super table.
func (a *applier) changeObject(of catalog.ObjectID) { a.changeRowsOf(of, allTime) }

// saveChangedDays makes the entry at index the version of the days that it has changed.
func (a *applier) saveChangedDays(index id.Index) {
	s, changed := a.state.store, a.changed
	a.changed = changedDays{days: changed.days[:0]}
	switch tracked := catalog.HasDayVersions(s.Records()); {
	case !tracked && !a.header.TracksDays:
		return
	case !tracked: // the first versions: any day may have changed before
		changed.days = block.Ranges{allTime}
	case changed.object != 0: // an object's ID is the position in the log at which it was created
		versions, _ := catalog.ReadDayVersions(s.Records()) // Load has checked all records
		beforeCreation := dedup.Position(changed.object).Index() - 1
		changed.days = changed.days.Union(versions.ChangedAfter(beforeCreation).Intersection(changed.within))
	}
	for _, days := range changed.days {
		catalog.SetDayVersion(s, days, catalog.DayVersion{Index: index, HLCTime: a.header.First})
	}
}

// forgetExpiredDays gives one version to the days that KEEP has deleted, if the bound has passed a
// midnight since it was at the timestamp was.
func (a *applier) forgetExpiredDays(was int64) {
	cfg := &a.state.cfg
	if oldest := cfg.DayOf(a.applied.StoredRange().From); oldest > cfg.DayOf(was) {
		a.changeDays(math.MinInt64, cfg.Days(oldest, oldest).From-1)
	}
}

// ChangedAfter returns whole UTC days, outside which no entry after index has changed what a read returns,
// apart from expiry. It returns all time if that is unknown. index must be an entry of this replica's log.
func (v *LiveView) ChangedAfter(index id.Index) block.Ranges {
	versions, _ := catalog.ReadDayVersions(v.Records()) // Load has checked all records
	return versions.ChangedAfter(index)
}
