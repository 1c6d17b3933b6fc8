package apply

import (
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file applies DROP and PURGE of tables, under the store's lock. DROP moves a table to the trash,
// from which UNDROP can restore it (undrop.go). It changes no row, tag or range tombstone. PURGE deletes
// all records of a table, and compaction then discards its rows.
//
// A DROP that pipes replicate to other clusters is called shared, and leaves a drop record (drops.go).
//
// The children of a super table are hidden and restored with it. When it is purged they become orphans,
// whose records later entries delete a few at a time.

// trash applies DROP TABLE and DROP STABLE. With a zero Grace nothing is kept.
func (a *applier) trash(cmd op.Trash) Outcome {
	s, t := a.stable(cmd.Name), a.table(cmd.Name)
	switch {
	case cmd.Stable && s != nil:
		sharedAt := a.recordDrop(s.Identity(), s.Schema().Incarnation.Since)
		a.moveToTrash(&catalog.Trashed{Name: cmd.Name, Stable: s, Grace: cmd.Grace, SharedAt: sharedAt})
	case !cmd.Stable && t != nil:
		a.trashTable(t, cmd.Grace, a.recordDrop(t.Identity(), a.visibleSince(t)))
	case cmd.IfExists:
		return Outcome{Result: op.Result{Existed: true}}
	case cmd.Stable:
		return Outcome{Fault: fault.NoStable}
	default:
		return Outcome{Fault: fault.NoTable}
	}
	return Outcome{}
}

// trashTable moves a table to the trash. sharedAt is the time of its drop, or zero if that is local.
func (a *applier) trashTable(t *catalog.Table, grace catalog.Grace, sharedAt hlc.Timestamp) {
	a.moveToTrash(&catalog.Trashed{Name: t.Name, Table: t, Grace: grace, SharedAt: sharedAt})
}

// trashDelivered is trashTable for the drop of another cluster.
func (a *applier) trashDelivered(t *catalog.Table, grace catalog.Grace, sharedAt hlc.Timestamp) {
	a.moveToTrash(&catalog.Trashed{Name: t.Name, Table: t, Grace: grace, SharedAt: sharedAt, Delivered: true})
}

// moveToTrash moves a table or super table to the trash, and purges it if it has no grace period.
func (a *applier) moveToTrash(t *catalog.Trashed) {
	t.Pos = a.pos
	if t.Stable != nil {
		a.putStable(t.Stable, t.Stable.Schema()) // advances the revision
	}
	a.putTrashed(t)
	// Save the history of dropped and renamed columns. Another cluster may undrop the table after
	// this one has purged it.
	if t.SharedAt != 0 && t.Stable != nil {
		a.recordRetirements(t.Stable.Identity(), t.Stable.Schema(), t.Stable.Schema().Incarnation)
	} else if t.SharedAt != 0 && t.Table.Stable == nil {
		a.recordRetirements(t.Table.Identity(), t.Table.Schema(), t.Table.Incarnation)
	}
	if t.Grace == (catalog.Grace{}) {
		a.purgeTrashed(t)
	}
}

func (a *applier) putTrashed(t *catalog.Trashed) {
	if t.Stable != nil {
		t.Stable.Disturb(a.pos)
	} else if t.Table.Stable != nil {
		t.Table.Stable.Disturb(a.pos)
	}
	a.changeObject(t.ID())
	a.state.editor.AddTrashed(t)
	a.putObject(t.ID(), t.Record())
}

// putChanged stores the record of a changed table or super table. If it is in the trash, its
// trash record is stored instead.
func (a *applier) putChanged(of catalog.ObjectID, record []byte) {
	if t := a.state.editor.TrashedByID(of); t != nil {
		record = t.Record()
	}
	a.putObject(of, record)
}

// purge applies PURGE.
func (a *applier) purge(cmd op.Purge) Outcome {
	t := a.state.catalog.FindTrashed(cmd.Name, cmd.Dropped)
	if t == nil {
		return Outcome{Fault: fault.NotInTrash}
	}
	a.purgeTrashed(t)
	return Outcome{}
}

// purgeTrashed removes a table or super table permanently. The records of a super table's
// children become orphans, which later entries delete.
func (a *applier) purgeTrashed(t *catalog.Trashed) {
	if t.Table != nil {
		a.abandonHolds(t.Table)
	}
	a.state.editor.Purge(t)
	a.deleteRecords(t.ID())
	a.catalogChanged = true
	a.state.store.MarkDropped(dedup.Position(t.ID()).Index())
}

// OrphansPerEntry bounds how many orphans one log entry deletes, about 0.3 ms of work.
// Deleting 100,000 at once would block the vgroup for a second. The limit does not delay
// freeing their disk space: compaction discards a child's rows as soon as the super table has no record.
const OrphansPerEntry = 64

func (a *applier) deleteOrphans() {
	for _, table := range a.state.editor.TakeOrphans(OrphansPerEntry) {
		a.deleteRecords(table)
	}
}

// deleteRecords deletes the records of a table or super table that has left the catalog. They
// include the records of its series, the IDs under which the store keeps a table's rows.
func (a *applier) deleteRecords(object catalog.ObjectID) {
	s := a.state.store
	for _, series := range catalog.AppendSeries(nil, s.Records(), object) {
		delete(a.state.owners, series)
		s.Delete(catalog.SeriesKey(object, catalog.ObjectID(series)))
		s.Delete(catalog.ObjectKey(catalog.KeyRangeTombstones, catalog.ObjectID(series)))
		s.Delete(catalog.ObjectKey(catalog.KeyHolds, catalog.ObjectID(series)))
	}
	a.removeDeletions(object)
	a.deleteFences(object)
	s.Delete(catalog.ObjectKey(catalog.KeySharedRangeTombstones, object))
	s.Delete(catalog.ObjectKey(catalog.KeyObject, object))
}
