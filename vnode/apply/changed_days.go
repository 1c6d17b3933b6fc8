package apply

import (
	"cmp"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
)

// This file keeps catalog.DayVersions. Statements collect the days that they change, and the end of their
// entry stores the new versions.
//
// Invariant: a statement that changes the visible rows of a day, or the definition of a table that has such
// rows, calls one of the change methods. Only the extension of a super table is exempt.

// changedDays is what the current entry has changed.
type changedDays struct {
	days   block.Ranges
	latest block.Range // a part of days; nearly all rows of a collector lie in it

	// Rows that were written earlier have changed within these days, in this object or in younger ones.
	within block.Ranges
	object catalog.ObjectID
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

// saveChangedDays ends the entry at index.
func (a *applier) saveChangedDays(index id.Index) {
	s, changed := a.state.store, a.changed
	a.changed = changedDays{days: changed.days[:0]}
	switch tracked := catalog.HasDayVersions(s.Records()); {
	case !tracked && !a.header.TracksDays:
		return
	case !tracked:
		changed.days = block.Ranges{allTime}
	case changed.object != 0: // its rows lie in days that have changed since it was created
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
