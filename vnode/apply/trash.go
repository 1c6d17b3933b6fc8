package apply

import (
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file applies DROP, UNDROP and PURGE of tables, under the store's lock. DROP moves a table to
// the trash and UNDROP restores it; neither changes a row, tag or range tombstone. PURGE deletes all
// records of a table, and compaction then discards its rows.
//
// If pipes replicate a DROP to other clusters, it is called shared, and leaves a drop record. That
// record covers (applies to) the tables that got the name earlier, and UNDROP does not remove it.
// Instead, UNDROP advances the table's incarnation, the time at which it got its name. For example:
//
//	time 10  CREATE t   incarnation 10
//	time 20  DROP t     the drop at 20 covers incarnation 10, so each cluster moves t to its trash
//	time 30  UNDROP t   incarnation 30 is not covered, so each cluster restores its own copy
//
// The children of a super table are hidden and restored with it. When it is purged they become orphans,
// whose records later entries delete a few at a time.

// trash applies DROP TABLE and DROP STABLE. With a zero Grace nothing is kept.
func (a *applier) trash(cmd op.Trash) Outcome {
	s, t := a.stable(cmd.Name), a.table(cmd.Name)
	switch {
	case cmd.Stable && s != nil:
		a.moveToTrash(&catalog.Trashed{Name: cmd.Name, Stable: s, Grace: cmd.Grace, SharedAt: a.recordDrop(s.Identity(), s.Schema().Incarnation.Since)})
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
	a.state.editor.Purge(t)
	a.deleteRecords(t.ID())
	a.catalogChanged = true
	a.state.store.MarkGarbage()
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

// deleteRecords deletes the records of a table or super table that has left the catalog.
func (a *applier) deleteRecords(object catalog.ObjectID) {
	s := a.state.store
	for _, series := range catalog.AppendSeries(nil, s.Records(), object) {
		delete(a.state.owners, series)
		s.Delete(catalog.SeriesKey(object, catalog.ObjectID(series)))
		s.Delete(catalog.ObjectKey(catalog.KeyRangeTombstones, catalog.ObjectID(series)))
	}
	s.Delete(catalog.ObjectKey(catalog.KeySharedRangeTombstones, object))
	s.Delete(catalog.ObjectKey(catalog.KeyObject, object))
}

// undrop applies UNDROP of a table or super table.
func (a *applier) undrop(cmd op.Undrop) Outcome {
	t := a.state.catalog.FindTrashed(cmd.Name, cmd.Dropped)
	switch {
	case t == nil:
		return Outcome{Fault: fault.NotInTrash}
	case t.Table != nil && t.Table.Hidden():
		return Outcome{Fault: fault.StableInTrash}
	case a.checkNameFree(t.Name) != fault.None:
		return Outcome{Fault: fault.NameTaken}
	case t.Table != nil:
		a.restoreTable(t.Table, a.undropIncarnation(t.Table.Identity(), t.Table.Stable, t.Table.Incarnation, t.SharedAt != 0))
	default:
		a.undropStable(t, a.undropIncarnation(t.Stable.Identity(), nil, t.Stable.Schema().Incarnation, t.SharedAt != 0))
	}
	return Outcome{}
}

// undropStable restores a super table with its children, and gives it a new incarnation. It then
// handles what has happened while the super table was in the trash:
//
//  1. A child whose name another table has taken moves to the trash.
//  2. So does a child that another cluster has dropped.
//  3. A child that another cluster has undropped is restored.
func (a *applier) undropStable(t *catalog.Trashed, incarnation catalog.Incarnation) {
	s := t.Stable
	// A child that got its name after this time is not one of the children in the trash.
	trashedAt := max(a.state.tableTombstoneLocked(s.Identity()).WithUndrop(s.Schema().Incarnation).Since, t.SharedAt)
	if incarnation.Undropped {
		a.mergeDrop(s.Identity(), catalog.TableTombstone{Undrop: incarnation})
	}
	for _, child := range a.restoreStable(s, incarnation) {
		a.trashTable(child, t.Grace, a.recordDrop(child.Identity(), child.Since))
	}
	drops := a.dropsUnder(s)
	for _, child := range a.childrenCoveredByDrops(s, drops) {
		if lastDrop := a.state.tableTombstoneLocked(child.Identity()); lastDrop.TableSince > max(child.Since, trashedAt) { // a later table of that name was dropped
			a.restoreTable(child, a.undropIncarnation(child.Identity(), s, child.Incarnation, true))
		} else {
			a.trashTable(child, t.Grace, lastDrop.DroppedAt)
		}
	}
	a.restoreUndroppedChildren(drops)
}

// restoreUndroppedChildren applies the UNDROPs of children that arrived while their super table
// was in the trash.
func (a *applier) restoreUndroppedChildren(drops []catalog.DropRecord) {
	for _, r := range drops {
		a.restoreUndroppedChild(r.Identity, r.TableTombstone)
	}
}

// restoreUndroppedChild takes a child out of the trash if its drop record ends with an UNDROP and
// its name is free. The cluster that undropped the child may never ship the table itself,
// because the super table may be in the trash there by now.
func (a *applier) restoreUndroppedChild(ident catalog.Identity, lastDrop catalog.TableTombstone) {
	stable := a.stable(ident.Parent)
	if stable == nil || lastDrop.Covers(lastDrop.Undrop) || a.checkNameFree(ident.Name) != fault.None {
		return
	}
	if old := a.state.catalog.RevivedBy(ident, stable, lastDrop.Undrop); old != nil {
		a.restoreTable(old.Table, lastDrop.Undrop)
	}
}

// undropIncarnation returns the incarnation that UNDROP gives a table. After a local drop no other
// cluster has a copy in its trash, so for them the table is a new one. After the shared drop of a
// child, it also adds the UNDROP to the drop record.
func (a *applier) undropIncarnation(ident catalog.Identity, parent *catalog.Stable, old catalog.Incarnation, shared bool) catalog.Incarnation {
	next := a.newIncarnation(ident, parent)
	next.Since = max(next.Since, old.Since) // a later DROP must cover the copies of a cluster whose clock is ahead
	if shared {
		next.Generation, next.Span, next.Undropped = old.Generation, old.Span, true
		if parent != nil {
			a.mergeDrop(ident, catalog.TableTombstone{Undrop: next})
		}
	}
	return next
}

// restoreTable makes t visible with a new incarnation. Pipes skip tables in the trash, so it
// also forces a full resync.
func (a *applier) restoreTable(t *catalog.Table, incarnation catalog.Incarnation) {
	t = t.Clone()
	t.Incarnation = t.Incarnation.After(incarnation)
	a.putTable(t)
	a.forceResync()
}

// restoreStable is restoreTable for a super table in the trash. It returns the children whose
// names other tables have taken meanwhile; the caller moves them to the trash.
func (a *applier) restoreStable(s *catalog.Stable, incarnation catalog.Incarnation) (displaced []*catalog.Table) {
	a.setIncarnation(s, incarnation)
	return a.state.editor.AddStable(s)
}

// setIncarnation gives a super table the incarnation of an UNDROP, and forces a full resync.
func (a *applier) setIncarnation(s *catalog.Stable, incarnation catalog.Incarnation) {
	schema := *s.Schema()
	schema.Incarnation = schema.Incarnation.After(incarnation)
	a.putStable(s, &schema)
	a.forceResync()
}

// childrenCoveredByDrops returns the children of s that are covered by drops received while s was in
// the trash.
func (a *applier) childrenCoveredByDrops(s *catalog.Stable, drops []catalog.DropRecord) (list []*catalog.Table) {
	for _, r := range drops {
		if t := a.table(r.Name); t != nil && t.Stable == s && r.Covers(t.Incarnation) {
			list = append(list, t)
		}
	}
	return list
}

// dropsUnder returns the records of the shared drops of children of a super table. It leaves out
// those that can have no effect, because the name is free and was never undropped.
func (a *applier) dropsUnder(s *catalog.Stable) []catalog.DropRecord {
	return a.state.pipes.SharedDrops(a.state.store.Records(), catalog.AllDrops, func(r catalog.DropRecord) bool {
		return r.Parent == s.Name && (r.Undrop != catalog.Incarnation{} || a.table(r.Name) != nil)
	})
}
