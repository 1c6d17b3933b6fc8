package apply

import (
	"context"
	"fmt"
	"iter"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file opens the slices by which replicas compare their rows; see vnode/digest.go.

// objectsFrom yields the IDs of the objects that have a record, in ascending order.
func objectsFrom(records store.Records, first catalog.ObjectID) iter.Seq[catalog.ObjectID] {
	return func(yield func(catalog.ObjectID) bool) {
		// The only error is scan.ErrStop.
		_ = records.WalkFrom(catalog.ObjectKey(catalog.KeyObject, first), []byte{catalog.KeyObject}, func(key, _ []byte) error {
			d := unpack.Checked(key[1:])
			if !yield(catalog.ObjectID(d.BigUint64())) {
				return scan.ErrStop
			}
			return nil
		})
	}
}

// SliceEnd returns the ID of the nth object from first on, or the largest ID if there are fewer. Only the
// leader counts, because replicas delete the records of orphans in different orders.
func (v *LiveView) SliceEnd(first catalog.ObjectID, n int) catalog.ObjectID {
	for of := range objectsFrom(v.Records(), first) {
		n--
		if n == 0 {
			return of
		}
	}
	return math.MaxUint64
}

// RotationShare returns the timestamps that routine work verifies next, if its round has covered those from
// end on. It also returns the number of runs in a round. The share that begins at math.MinInt64 is the last.
//
// Only days in row files are counted, but the shares of a round leave no gap.
func (v *LiveView) RotationShare(ctx context.Context, end int64) (share block.Range, runs int, _ error) {
	visible := v.cfg.VisibleRange(v.Applied(), block.Range{})
	view := v.OpenSeries([]store.Series{}, visible)
	defer view.Close()
	spans, err := view.FileSpans(ctx)
	if err != nil {
		return share, 0, fmt.Errorf("list the stored days: %w", err)
	}
	var stored block.Ranges // of day numbers
	for _, s := range spans {
		stored = stored.Add(block.Range{From: v.cfg.DayOf(max(s.From, visible.From)), To: v.cfg.DayOf(s.To-1) + 1})
	}
	first, runs := scan.Rotate(stored, v.cfg.DayOf(end))
	return block.Range{From: v.cfg.Days(first, first).From, To: end}, runs, nil
}

// openSliceLocked opens the visible tables and rows of the statement q at position pos.
func (v *LiveView) openSliceLocked(q op.Slice, pos catalog.ObjectID) *scan.Slice {
	visible := v.cfg.VisibleRange(v.Applied(), block.Range{})
	s := &scan.Slice{
		Pos:       pos,
		Start:     scan.SliceStart{Table: q.First, From: q.From},
		Last:      q.Last,
		MaxValues: q.MaxValues,
		Times:     block.Ranges{visible},
	}
	if len(q.Only) > 0 {
		s.Times = q.Only.Within(visible.From, visible.To)
	}
	var tables []*catalog.Table
	for of := range objectsFrom(v.store.Records(), q.First) {
		if of > q.Last {
			break
		}
		if t := v.catalog.TableByID(of); t != nil {
			tables = append(tables, t)
			s.Tables = append(s.Tables, catalog.WithCurrentSchema(t.Clone()))
		}
	}
	s.View = v.store.View(catalog.SeriesOf(v.store.Records(), tables), visible)
	return s
}

// TakeSlice returns the slice that the last call of Apply has opened, or nil. The caller of Apply
// must take it, and close its View.
func (s *State) TakeSlice() *scan.Slice {
	taken := s.slice
	s.slice = nil
	return taken
}
