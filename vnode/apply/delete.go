package apply

import (
	"math"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file applies DELETE, under the store's lock. It removes no rows: it adds a range tombstone that
// hides them, and compaction discards them later. Rows and tombstones belong to a series, the key
// under which the store keeps a table's data. A table normally has one series.
//
// A DELETE that pipes replicate to other clusters is shared, and its tombstone is also kept in a list
// for them to send. Any other DELETE must not hide rows that a pipe delivers later. Such rows go to
// a new series of the table, which starts with only the shared tombstones (newSeries).

// delete adds a range tombstone to each table that a DELETE covers.
func (a *applier) delete(cmd op.Delete) Outcome {
	tables, ok := cmd.Targets(a.state.catalog)
	if !ok {
		return Outcome{Fault: fault.NoTable}
	}
	a.holdRows(cmd, tables)
	for _, t := range tables {
		if cmd.Range.From < cmd.Range.To {
			tombstone := catalog.RangeTombstone{Range: cmd.Range, UpTo: a.version, NoStart: cmd.NoStart}
			a.addRangeTombstones(t, catalog.RangeTombstones{tombstone}, a.state.pipes.HasOutgoing)
		}
	}
	return Outcome{Result: op.Result{Rows: cmd.Rows}}
}

// SharedRangeTombstones returns the shared range tombstones of a table.
func (p *PipeState) SharedRangeTombstones(records store.Records, table catalog.ObjectID) catalog.RangeTombstones {
	// Load has checked all records.
	list, _ := catalog.ParseRangeTombstones(records.Get(catalog.ObjectKey(catalog.KeySharedRangeTombstones, table)))
	return slices.DeleteFunc(list, func(e catalog.RangeTombstone) bool { return !p.shares(e.Index) })
}

// addRangeTombstones adds range tombstones to all series of a table and, if they are shared, to those that pipes ship.
func (a *applier) addRangeTombstones(t *catalog.Table, more catalog.RangeTombstones, shared bool) {
	s := a.state.store
	for _, series := range catalog.AppendSeries(nil, s.Records(), t.ID) {
		key := catalog.ObjectKey(catalog.KeyRangeTombstones, catalog.ObjectID(series))
		if !a.spliceTombstone(key, more) {
			a.putRangeTombstones(key, catalog.RangeTombstonesOf(s.Records(), series), more)
		}
	}
	if shared {
		key := catalog.ObjectKey(catalog.KeySharedRangeTombstones, t.ID)
		a.putRangeTombstones(key, a.state.pipes.SharedRangeTombstones(s.Records(), t.ID), more)
	}
	a.trackNewestWrite(t, more.Newest())
	a.state.changes.recordTombstone(t.ID)
	a.markDeleted(t, more)
	a.state.late.revisedAt = a.version.HLCTime
	for _, e := range more {
		a.changeRowsOf(t.ID, e.Range)
		s.MarkGarbage(e.Range)
	}
}

// spliceTombstone is a faster putRangeTombstones for the list under key. It reports whether it covers the case.
func (a *applier) spliceTombstone(key []byte, more catalog.RangeTombstones) (ok bool) {
	if len(more) != 1 {
		return false
	}
	s, e := a.state.store, more[0]
	e.Index = a.index()
	a.spliced, ok = catalog.SpliceTombstone(a.spliced[:0], s.Records().Get(key), e, a.applied.StoredRange().From)
	if ok {
		s.Set(key, a.spliced)
	}
	return ok
}

// putRangeTombstones stores the union of two lists under a key; see unionOfTombstones.
func (a *applier) putRangeTombstones(key []byte, list, more catalog.RangeTombstones) {
	a.state.store.Set(key, a.unionOfTombstones(list, more).Append(nil))
}

// unionOfTombstones returns the union of two lists, without the ranges that are older than KEEP.
// It takes linear time, and overwrites list.
//
// Both lists are sorted by time. Where ranges overlap, the newer DELETE wins: [0,10) at version 1 and
// [4,6) at version 2 give [0,4) at 1, [4,6) at 2 and [6,10) at 1.
func (a *applier) unionOfTombstones(list, more catalog.RangeTombstones) catalog.RangeTombstones {
	var done catalog.RangeTombstones // the result so far; it precedes list and the rest of more
	for _, e := range more {
		first := sort.Search(len(list), func(i int) bool { return list[i].To > e.From })
		overlapping := list.Overlapping(e.From, e.To-1)
		e.Index = a.index()
		done = append(append(done, list[:first]...), overlapping.With(e)...)
		list = list[first:]
		if len(overlapping) > 0 { // the last one may overlap the next element of more
			list = list[len(overlapping)-1:]
			list[0], done = done[len(done)-1], done[:len(done)-1]
		}
	}
	return append(done, list...).Overlapping(a.applied.StoredRange().From, math.MaxInt64)
}

// newSeries applies op.KindNewSeries, which starts a new series for each listed table. The statement
// must be alone in its entry, because the series take the following log positions as their IDs.
func (a *applier) newSeries(d *unpack.Reader) (Outcome, error) {
	for s := a.state.store; len(d.Rest()) > 0; {
		t := a.state.catalog.TableByID(catalog.ObjectID(d.Uvarint()))
		if t == nil {
			continue
		}
		a.pos++
		t = t.Clone()
		t.Series, t.SeriesSince = store.Series(a.pos), a.version.HLCTime
		a.state.owners[t.Series] = t.ID
		s.Set(catalog.SeriesKey(t.ID, a.pos), nil)
		if shared := a.state.pipes.SharedRangeTombstones(s.Records(), t.ID); len(shared) > 0 {
			s.Set(catalog.ObjectKey(catalog.KeyRangeTombstones, a.pos), shared.Append(nil))
		}
		a.putTable(t)
	}
	return Outcome{}, d.End()
}
