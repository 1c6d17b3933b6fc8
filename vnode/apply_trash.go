package vnode

import "github.com/tarbitrator/tarbitrator/internal/hlc"

// This file applies DROP, UNDROP and PURGE of tables. DROP and UNDROP change no row, tag or
// range tombstone. PURGE deletes all records of a table, and compaction then discards its rows.
//
// The code runs under the store's lock (see apply.go). To hide a table is to move it to the trash
// (trash.go), and to show it is to restore it. A drop is shared if pipes ship it to other clusters.
// generation.go explains incarnations and drop records.

// trash applies DROP TABLE and DROP STABLE. With a zero Grace nothing is kept.
func (a *applier) trash(op Trash) outcome {
	s, t := a.stable(op.Name), a.table(op.Name)
	switch {
	case op.Stable && s != nil:
		a.hide(&Trashed{Name: op.Name, Stable: s, Grace: op.Grace, shared: a.recordDrop(s.identity(), s.Schema().incarnation.since)})
	case !op.Stable && t != nil:
		a.hideTable(t, op.Grace, a.recordDrop(t.identity(), a.visibleSince(t)))
	case op.IfExists:
		return outcome{result: Result{Existed: true}}
	case op.Stable:
		return outcome{fault: faultNoStable}
	default:
		return outcome{fault: faultNoTable}
	}
	return outcome{}
}

// hideTable moves a table to the trash. sharedAt is the time of its drop, or zero if that is local.
func (a *applier) hideTable(t *Table, grace Grace, sharedAt hlc.Timestamp) {
	a.hide(&Trashed{Name: t.Name, Table: t, Grace: grace, shared: sharedAt})
}

// hide moves a table or super table to the trash, and purges it if it has no grace period.
func (a *applier) hide(t *Trashed) {
	t.pos = a.pos
	if t.Stable != nil {
		a.putStable(t.Stable, t.Stable.Schema()) // advances the revision
	}
	a.putTrashed(t)
	if t.shared != 0 && t.Stable != nil {
		a.recordRetirements(t.Stable.identity(), t.Stable.Schema(), t.Stable.Schema().incarnation)
	} else if t.shared != 0 && t.Table.Stable == nil {
		a.recordRetirements(t.Table.identity(), t.Table.Schema(), t.Table.incarnation)
	}
	if t.Grace == (Grace{}) {
		a.purgeTrashed(t)
	}
}

func (a *applier) putTrashed(t *Trashed) {
	a.state.editor.addTrashed(t)
	a.putObject(t.id(), t.record())
}

// putChanged stores the record of a changed table or super table. If it is in the trash, its
// trash record is stored instead.
func (a *applier) putChanged(of objectID, record []byte) {
	if t := a.state.editor.trashedByID(of); t != nil {
		record = t.record()
	}
	a.putObject(of, record)
}

func (a *applier) purge(op Purge) outcome {
	t := a.state.catalog.findTrashed(op.Name, op.Dropped)
	if t == nil {
		return outcome{fault: faultNotInTrash}
	}
	a.purgeTrashed(t)
	return outcome{}
}

// purgeTrashed removes a table or super table permanently. The records of a super table's
// children become orphans, which later entries delete.
func (a *applier) purgeTrashed(t *Trashed) {
	a.state.editor.purge(t)
	a.deleteRecords(t.id())
	a.catalogChanged = true
	a.state.store.MarkGarbage()
}

// orphansPerEntry bounds how many orphans one log entry deletes, about 0.3 ms of work.
// Deleting 100,000 at once would block the vgroup for a second. The limit does not delay
// freeing their disk space: compaction discards a child's rows as soon as the super table has no record.
const orphansPerEntry = 64

func (a *applier) deleteOrphans() {
	for _, table := range a.state.editor.takeOrphans(orphansPerEntry) {
		a.deleteRecords(table)
	}
}

// deleteRecords deletes the records of a table or super table that has left the catalog.
func (a *applier) deleteRecords(object objectID) {
	s := a.state.store
	for _, series := range appendSeries(nil, s.Records(), object) {
		delete(a.state.owners, series)
		s.Delete(seriesKey(object, objectID(series)))
		s.Delete(objectKey(keyRangeTombstones, objectID(series)))
	}
	s.Delete(objectKey(keySharedRangeTombstones, object))
	s.Delete(objectKey(keyObject, object))
}

func (a *applier) undrop(op Undrop) outcome {
	t := a.state.catalog.findTrashed(op.Name, op.Dropped)
	switch {
	case t == nil:
		return outcome{fault: faultNotInTrash}
	case t.Table != nil && t.Table.hidden():
		return outcome{fault: faultStableInTrash}
	case a.checkNameFree(t.Name) != faultNone:
		return outcome{fault: faultNameTaken}
	case t.Table != nil:
		a.showTable(t.Table, a.undropIncarnation(t.Table.identity(), t.Table.Stable, t.Table.incarnation, t.shared != 0))
	default:
		a.undropStable(t, a.undropIncarnation(t.Stable.identity(), nil, t.Stable.Schema().incarnation, t.shared != 0))
	}
	return outcome{}
}

// undropStable restores a super table and its children with the incarnation as. It drops the
// children whose names are in use, and those that another cluster has dropped meanwhile.
func (a *applier) undropStable(t *Trashed, as incarnation) {
	s := t.Stable
	// A child that got its name after this time is not one of the children in the trash.
	hidden := max(a.state.tableTombstoneLocked(s.identity()).withUndrop(s.Schema().incarnation).since, t.shared)
	if as.undropped {
		a.mergeDrop(s.identity(), tableTombstone{undrop: as})
	}
	for _, child := range a.showStable(s, as) {
		a.hideTable(child, t.Grace, a.recordDrop(child.identity(), child.since))
	}
	drops := a.dropsUnder(s)
	for _, child := range a.childrenCoveredByDrops(s, drops) {
		if last := a.state.tableTombstoneLocked(child.identity()); last.of > max(child.since, hidden) { // a later table of that name was dropped
			a.showTable(child, a.undropIncarnation(child.identity(), s, child.incarnation, true))
		} else {
			a.hideTable(child, t.Grace, last.at)
		}
	}
	a.showUndroppedChildren(drops)
}

// showUndroppedChildren applies the UNDROPs of children that arrived while their super table
// was in the trash.
func (a *applier) showUndroppedChildren(drops []dropRecord) {
	for _, r := range drops {
		a.showUndroppedChild(r.identity, r.tableTombstone)
	}
}

// showUndroppedChild takes a child out of the trash if its drop record ends with an UNDROP and
// its name is free. The cluster that undropped the child may never ship the table itself,
// because the super table may be in the trash there by now.
func (a *applier) showUndroppedChild(ident identity, last tableTombstone) {
	stable := a.stable(ident.under)
	if stable == nil || last.covers(last.undrop) || a.checkNameFree(ident.name) != faultNone {
		return
	}
	if old := a.state.catalog.revivedBy(ident, stable, last.undrop); old != nil {
		a.showTable(old.Table, last.undrop)
	}
}

// undropIncarnation returns the incarnation that UNDROP gives a table. After a local drop no other
// cluster has a copy in its trash, so for them the table is a new one. After the shared drop of a
// child, it also adds the UNDROP to the drop record.
func (a *applier) undropIncarnation(ident identity, under *Stable, old incarnation, shared bool) incarnation {
	next := a.newIncarnation(ident, under)
	next.since = max(next.since, old.since) // a later DROP must cover the copies of a cluster whose clock is ahead
	if shared {
		next.generation, next.span, next.undropped = old.generation, old.span, true
		if under != nil {
			a.mergeDrop(ident, tableTombstone{undrop: next})
		}
	}
	return next
}

// showTable makes t visible with the incarnation as. Pipes skip tables in the trash, so it
// also forces a full resync.
func (a *applier) showTable(t *Table, as incarnation) {
	t = t.clone()
	t.incarnation = t.incarnation.after(as)
	a.putTable(t)
	a.forceResync()
}

// showStable is showTable for a super table in the trash. It returns the children whose
// names other tables have taken meanwhile; the caller moves them to the trash.
func (a *applier) showStable(s *Stable, as incarnation) (displaced []*Table) {
	a.setIncarnation(s, as)
	return a.state.editor.addStable(s)
}

// setIncarnation gives a super table the incarnation of an UNDROP, and forces a full resync.
func (a *applier) setIncarnation(s *Stable, as incarnation) {
	schema := *s.Schema()
	schema.incarnation = schema.incarnation.after(as)
	a.putStable(s, &schema)
	a.forceResync()
}

// childrenCoveredByDrops returns the children of s that are covered by drops received while s was in
// the trash.
func (a *applier) childrenCoveredByDrops(s *Stable, drops []dropRecord) (list []*Table) {
	for _, r := range drops {
		if t := a.table(r.name); t != nil && t.Stable == s && r.covers(t.incarnation) {
			list = append(list, t)
		}
	}
	return list
}

// dropsUnder returns the records of the shared drops of children of a super table. It leaves out
// those that can have no effect, because the name is free and was never undropped.
func (a *applier) dropsUnder(s *Stable) []dropRecord {
	return a.state.pipes.sharedDrops(a.state.store.Records(), allDrops, func(r dropRecord) bool {
		return r.under == s.Name && (r.undrop != incarnation{} || a.table(r.name) != nil)
	})
}
