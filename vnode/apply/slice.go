package apply

import (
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
		_ = records.WalkFrom(catalog.ObjectKey(catalog.KeyObject, first), []byte{catalog.KeyObject}, func(key, _ []byte) error { // the only error is scan.ErrStop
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
		if n--; n == 0 {
			return of
		}
	}
	return math.MaxUint64
}

// openSliceLocked opens the visible tables and rows of the statement q at position pos.
func (v *LiveView) openSliceLocked(q op.Slice, pos catalog.ObjectID) *scan.Slice {
	s := &scan.Slice{
		Pos:       pos,
		Start:     scan.SliceStart{Table: q.First, From: q.From},
		Last:      q.Last,
		MaxValues: q.MaxValues,
		Visible:   v.cfg.VisibleRange(v.Applied(), block.Range{}),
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
	s.View = v.store.View(catalog.SeriesOf(v.store.Records(), tables), store.Span(s.Visible))
	return s
}

// TakeSlice returns the slice that the last call of Apply has opened, or nil. The caller of Apply
// must take it, and close its View.
func (s *State) TakeSlice() *scan.Slice {
	taken := s.slice
	s.slice = nil
	return taken
}
