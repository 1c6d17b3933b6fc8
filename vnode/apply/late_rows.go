package apply

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file notes which tables have recently received late rows, so that alarms on values replay only those.
// The marks of rollups and the day versions cannot tell that: they have times, but no tables.
//
// A row that is over a day late is overdue. Alarms do not evaluate it, but warn if it shows a trip. It gets a note of
// a second kind, unless an import, a restore, an UNDELETE or a resync has written it.
//
// Every replica takes the notes, so they survive a failover. They are in memory only, and change no result of Apply.
//
// Invariant: each late row that was applied after lateRows.completeAfter lies in an Arrival of its table, whose
// At is not before the row's entry.

const (
	// LateAfter is the age at which an arriving row is late. So is any row that is older than the last DELETE or SET TAG.
	LateAfter = time.Minute
	// MaxLateness is the age up to which late rows are noted: a day, and an hour for the time until the notes are read.
	MaxLateness = 25 * time.Hour
	// overdueAfter is the age at which an arriving row is overdue.
	overdueAfter = 24 * time.Hour

	// arrivalLifetime is how long a note is kept at least. A reader needs it only for the time of a failover.
	arrivalLifetime = 15 * time.Minute
	// maxArrivals limits the notes of a table. Those that are merged to keep it make a reader replay more.
	maxArrivals = 10
	// maxLateTables limits the notes of a replica to about 80 MB. One more table discards them all.
	maxLateTables = 1 << 17
)

// An Arrival says that entries up to the HLC timestamp At have written late rows within Span.
type Arrival struct {
	At   hlc.Timestamp
	Span block.Range

	first hlc.Timestamp // the earliest of those entries
}

// lateRows holds the notes of a replica. The store's lock guards it.
type lateRows struct {
	tables        map[catalog.ObjectID][]Arrival // in ascending order of At
	completeAfter hlc.Timestamp
	sweptAt       hlc.Timestamp // when expired notes were last removed
	revisedAt     hlc.Timestamp // of the last DELETE or SET TAG of any table
}

// add notes an arrival, which must not be before the earlier ones.
func (l *lateRows) add(table catalog.ObjectID, arrival Arrival) {
	list, known := l.tables[table]
	if len(list) == maxArrivals && list[maxArrivals-1].absorb(arrival) {
		return
	}

	if !known && len(l.tables) == maxLateTables {
		l.forget(arrival.At)
	}
	if l.tables == nil {
		l.tables = map[catalog.ObjectID][]Arrival{}
	}

	arrival.first = arrival.At
	list = append(list, arrival)
	if len(list) > maxArrivals {
		list = mergeClosest(list)
	}
	l.tables[table] = list
}

// absorb merges next into a, and reports whether it has. It does so if next comes from a later statement, within a second
// of a's first one. A backlog of many series has a note for each row, and this is much cheaper than mergeClosest.
func (a *Arrival) absorb(next Arrival) bool {
	if next.At == a.At || next.At-a.first >= hlc.Timestamp(time.Second) {
		return false
	}
	a.At, a.Span = next.At, hull(a.Span, next.Span)
	return true
}

// hull returns the smallest range that contains a and b.
func hull(a, b block.Range) block.Range {
	return block.Range{From: min(a.From, b.From), To: max(a.To, b.To)}
}

// mergeClosest merges the two neighbours that together cover the least time in proportion to their age. A reader that asks
// for the last ten seconds of a steady sender then gets about twenty, and not the whole list. Within one statement,
// it merges those whose rows are closest.
func mergeClosest(list []Arrival) []Arrival {
	now := list[len(list)-1].At + hlc.Timestamp(time.Second)
	distance := func(i int) float64 { return float64(list[i+1].At-list[i].first) / float64(now-list[i+1].At) }
	gap := func(i int) int64 { return list[i+1].Span.From - list[i].Span.To }

	best := 0
	for i := 1; i < len(list)-1; i++ {
		if cmp.Or(cmp.Compare(distance(i), distance(best)), cmp.Compare(gap(i), gap(best))) < 0 {
			best = i
		}
	}

	list[best+1].first = list[best].first
	list[best+1].Span = hull(list[best].Span, list[best+1].Span)
	return slices.Delete(list, best, best+1)
}

// sweep removes the expired notes, at most once in each arrivalLifetime.
func (l *lateRows) sweep(now hlc.Timestamp) {
	if now <= l.sweptAt+hlc.Timestamp(arrivalLifetime) {
		return
	}

	l.sweptAt = now
	for table, list := range l.tables {
		for len(list) > 0 && list[0].At+hlc.Timestamp(arrivalLifetime) < now {
			l.completeAfter = max(l.completeAfter, list[0].At)
			list = list[1:]
		}
		l.tables[table] = list
		if len(list) == 0 {
			delete(l.tables, table)
		}
	}
	if len(l.tables) == 0 {
		l.tables = nil // a map does not shrink
	}
}

// forget discards all notes, including those of the entry at now.
func (l *lateRows) forget(now hlc.Timestamp) {
	l.tables = nil
	l.completeAfter = max(l.completeAfter, now)
}

// arrivalTime returns the time of the current statement. It is later than any position that a reader has seen.
func (a *applier) arrivalTime() hlc.Timestamp { return max(a.version.HLCTime, a.applied.HLCTime+1) }

// lateTimes returns the timestamps at which a row of the current statement is late. The oldest follows the clock of
// KEEP, so that a clock that has jumped ahead hides no row.
func (a *applier) lateTimes() block.Range {
	precision, now := a.state.cfg.Precision, a.version.HLCTime
	return block.Range{
		From: precision.Of(min(now, a.applied.RetentionTime).Time().Add(-MaxLateness)),
		To:   max(precision.Of(now.Time().Add(-LateAfter)), precision.Of(a.state.late.revisedAt.Time())+1),
	}
}

// noteLate notes the rows of t from first to last, if one of them may be late. late is the result of lateTimes.
func (a *applier) noteLate(t *catalog.Table, first, last int64, late block.Range) {
	if first < late.To && last >= late.From {
		a.state.late.add(t.ID, Arrival{At: a.arrivalTime(), Span: block.Range{From: first, To: min(last, math.MaxInt64-1) + 1}})
	}
}

// noteLateBlock notes the late rows of a block. times holds their timestamps, or is nil.
func (a *applier) noteLateBlock(t *catalog.Table, h *block.Header, times []int64) {
	late := a.lateTimes()
	if h.First >= late.To || h.Last < late.From {
		return
	}
	a.eachRun(h, times, func(first, last int64) { a.noteLate(t, first, last, late) })
}

// eachRun divides a block at its large gaps, such as that between a late row and the current ones. It visits the first and
// the last timestamp of each part. times holds the timestamps of the block, or is nil.
func (a *applier) eachRun(h *block.Header, times []int64, visit func(first, last int64)) {
	largeGap := max(uint64(h.Last-h.First)/maxArrivals, uint64(LateAfter/a.state.cfg.Precision.Unit()))
	first, previous := h.First, h.First
	for _, ts := range times {
		if uint64(ts-previous) > largeGap {
			visit(first, previous)
			first = ts
		}
		previous = ts
	}
	visit(first, h.Last)
}

// overdueBefore returns the timestamp before which a row is overdue if it is written at a time.
func (a *applier) overdueBefore(written hlc.Timestamp) int64 {
	return a.state.cfg.Precision.Of(written.Time().Add(-overdueAfter))
}

// noteOverdue notes those rows of t from first to last that are older than before.
func (a *applier) noteOverdue(t *catalog.Table, first, last, before int64) {
	if first < before && !a.isImport {
		a.state.overdue.add(t.ID, Arrival{At: a.arrivalTime(), Span: block.Range{From: first, To: min(last, before) + 1}})
	}
}

// noteOverdueBlock notes the overdue rows of a block. A clock that is reset leaves a gap of years in it, which a reader
// must not search: the trips there have not arrived with this block.
func (a *applier) noteOverdueBlock(t *catalog.Table, h *block.Header) {
	before := a.overdueBefore(a.version.HLCTime)
	if h.First >= before || a.isImport {
		return
	}
	a.eachRun(h, a.state.sizer.Timestamps(h, t.Schema()), func(first, last int64) { a.noteOverdue(t, first, last, before) })
}

// since returns the arrivals of a table after a time.
func (l *lateRows) since(table catalog.ObjectID, after hlc.Timestamp) (arrivals []Arrival) {
	for _, arrival := range l.tables[table] {
		if arrival.At > after {
			arrivals = append(arrivals, arrival)
		}
	}
	return arrivals
}

// LateRows is the result of LiveView.LateRows.
type LateRows struct {
	Tables   []LateTable
	Complete bool          // no late row is missing from Tables
	Until    hlc.Timestamp // the argument after of the next call
}

// A LateTable is a table whose past has changed.
type LateTable struct {
	Name     string
	Arrivals []Arrival     `json:",omitempty"`
	Revised  hlc.Timestamp `json:",omitempty"` // the time of its last DELETE or SET TAG, or of the DROP of a namesake in the trash
	Removed  hlc.Timestamp `json:",omitempty"` // the same without SET TAG
}

// LateRows returns the tables of list that have received late rows since after, or were revised since revisedAfter.
// Both bounds are exclusive. If the notes are incomplete, it returns all revised tables.
func (v *LiveView) LateRows(list func() []*catalog.Table, after, revisedAfter hlc.Timestamp) LateRows {
	// The list may lack a table that Apply creates meanwhile, so the next call must start before that entry.
	listedAt := v.Applied().HLCTime
	tables := list()

	arrivals := make([][]Arrival, len(tables))
	v.store.Lock()
	result := LateRows{Complete: v.late.completeAfter <= after, Until: max(listedAt, v.late.completeAfter)}
	for i, t := range tables {
		arrivals[i] = v.late.since(t.ID, after)
	}
	v.store.Unlock()

	if !result.Complete {
		revisedAfter = 0
	}

	// A table that has replaced a dropped one lacks its rows, as after a DELETE.
	dropped := map[string]hlc.Timestamp{}
	for _, t := range v.Catalog().Trashed() {
		dropped[t.Name] = hlc.Timestamp(time.UnixMilli(t.Dropped).UnixNano())
	}

	records := v.Records()
	for i, t := range tables {
		removed := catalog.RangeTombstonesOf(records, store.Series(t.ID)).Newest().HLCTime // the first series has them all
		removed = max(removed, dropped[t.Name])
		var retagged hlc.Timestamp
		if t.Stable != nil {
			removed = max(removed, dropped[t.Stable.Name])
			for _, set := range t.TagValues().Versions {
				retagged = max(retagged, set.HLCTime)
			}
		}

		if revised := max(removed, retagged); len(arrivals[i]) > 0 || revised > revisedAfter {
			result.Tables = append(result.Tables, LateTable{t.Name, arrivals[i], revised, removed})
		}
	}
	return result
}

// OverdueRows returns those of tables that have received overdue rows since after, which is exclusive. It sets only
// their names and arrivals.
func (v *LiveView) OverdueRows(tables []*catalog.Table, after hlc.Timestamp) (found []LateTable) {
	v.store.Lock()
	defer v.store.Unlock()
	for _, t := range tables {
		if arrivals := v.overdue.since(t.ID, after); len(arrivals) > 0 {
			found = append(found, LateTable{Name: t.Name, Arrivals: arrivals})
		}
	}
	return found
}
