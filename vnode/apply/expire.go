package apply

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file removes tables whose rows have all expired. Apply cannot determine that a table is empty:
// that needs I/O, and the answer depends on the replica's compactions. The leader therefore decides,
// and a mark in the replicated state protects its decision from concurrent writes:
//
//	            KindMarkTables            KindExpireTables
//	unmarked ───────────────────▶ marked ──────────────────▶ removed
//	    ▲                           │
//	    └───────────────────────────┘
//	    any write to the table, or the next KindMarkTables
//
// The leader calls Unused between the two statements. It sees every write before the mark, and every
// later write clears the mark. A write after the removal is refused, or creates the table again.
//
// Invariant: expiry removes no row that is visible, may become visible again, or has yet to be
// shipped by a pipe. It leaves no record, and pipes do not replicate it.

// loadMarks reads the marks, so that a restart or a snapshot between the two statements has no effect.
func (s *State) loadMarks(records store.Records) error {
	s.marks = map[catalog.ObjectID]catalog.ObjectID{}
	return catalog.WalkObjects(records, []byte{catalog.KeyExpiryMark}, func(table catalog.ObjectID, record []byte) error {
		d := unpack.Checked(record)
		s.marks[table] = catalog.ObjectID(d.Uvarint())
		return d.End()
	})
}

// markTables applies op.KindMarkTables. It replaces all marks, which bounds their number.
func (a *applier) markTables(d *unpack.Reader) (Outcome, error) {
	for table := range a.state.marks {
		a.unmark(table)
	}
	record := binary.AppendUvarint(nil, uint64(a.pos))
	for len(d.Rest()) > 0 {
		table := catalog.ObjectID(d.Uvarint())
		a.state.marks[table] = a.pos
		a.state.store.Set(catalog.ObjectKey(catalog.KeyExpiryMark, table), record)
	}
	return Outcome{Pos: a.pos}, d.End()
}

func (a *applier) unmark(table catalog.ObjectID) {
	delete(a.state.marks, table)
	a.state.store.Delete(catalog.ObjectKey(catalog.KeyExpiryMark, table))
}

// trackChange records that the current statement changes t or its rows.
func (a *applier) trackChange(t *catalog.Table) {
	t.LastChange = a.index()
	if len(a.state.marks) > 0 && a.state.marks[t.ID] != 0 {
		a.unmark(t.ID)
	}
}

// expireTables applies op.KindExpireTables. It spares tables that were dropped meanwhile, for UNDROP.
func (a *applier) expireTables(d *unpack.Reader) (Outcome, error) {
	wanted := catalog.ObjectID(d.Uvarint())
	for len(d.Rest()) > 0 {
		table := catalog.ObjectID(d.Uvarint())
		if mark, ok := a.state.marks[table]; !ok || mark != wanted {
			continue
		}
		a.unmark(table)
		if a.state.editor.Lookup(table) != nil {
			a.state.editor.RemoveTable(table)
			a.deleteRecords(table)
			a.catalogChanged = true
		}
	}
	return Outcome{}, d.End()
}

// ObjectIDs returns up to limit IDs of tables and super tables, in ascending order from first on.
func (v *LiveView) ObjectIDs(first catalog.ObjectID, limit int) (ids []catalog.ObjectID) {
	for of := range objectsFrom(v.Records(), first) {
		ids = append(ids, of)
		if len(ids) == limit {
			break
		}
	}
	return ids
}

// Unused returns the visible tables among ids that hold nothing but their definition. It reads only
// the indexes of files, and fails if rows are lost to disk damage. No pipe needs the entries up to shipped.
func (v *LiveView) Unused(ids []catalog.ObjectID, shipped id.Index) (unused []catalog.ObjectID, _ error) {
	tables, stored, view := v.openShipped(ids, shipped)
	defer view.Close()
	if err := view.CheckComplete(); err != nil {
		return nil, err
	}
	r := view.Reader()
	defer r.Close()
	for _, t := range tables {
		used := v.needsTombstones(view.Records, t, stored)
		for _, series := range catalog.AppendSeries(nil, view.Records, t.ID) {
			_, hasRows, err := r.Latest(series, stored)
			if err != nil {
				return nil, fmt.Errorf("find the last row of table %s: %w", t.Name, err)
			}
			used = used || hasRows
		}
		if !used {
			unused = append(unused, t.ID)
		}
	}
	return unused, nil
}

// openShipped opens the stored rows of the visible tables that have not changed after the entry shipped.
// A pipe needs the other tables to interpret its log: the sink may have a longer KEEP.
func (v *LiveView) openShipped(ids []catalog.ObjectID, shipped id.Index) (tables []*catalog.Table, stored store.Span, _ *store.View) {
	v.store.Lock()
	defer v.store.Unlock()
	for _, of := range ids {
		if t := v.catalog.TableByID(of); t != nil && max(t.LastChange, v.openedAt) <= shipped {
			tables = append(tables, t)
		}
	}
	stored = v.Applied().StoredRange()
	return tables, stored, v.store.View(catalog.SeriesOf(v.store.Records(), tables), stored)
}

// needsTombstones reports whether a DELETE within KEEP retains t. A shared one does, because it must hide
// rows that arrive late. A local one does while t is younger than KEEP, so that a table does not
// disappear merely because it was emptied.
func (v *LiveView) needsTombstones(records store.Records, t *catalog.Table, stored store.Span) bool {
	withinKeep := func(at time.Time) bool { return v.cfg.Precision.Of(at) >= stored.From }
	list := v.Pipes().SharedRangeTombstones(records, t.ID)
	if withinKeep(t.Created) {
		list = catalog.RangeTombstonesOf(records, store.Series(t.ID)) // the first series has them all
	}
	list = list.Overlapping(stored.From, math.MaxInt64)
	return len(list) > 0 && withinKeep(list.Newest().HLCTime.Time())
}
