package apply

import (
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file applies UNDROP, under the store's lock. It takes a table, or a super table with its
// children, out of the trash (trash.go), and changes no row, tag or range tombstone.
//
// If pipes replicate a DROP to other clusters, it is called shared, and leaves a drop record. That
// record covers (applies to) the tables that got the name earlier, and UNDROP does not remove it.
// Instead, UNDROP advances the table's incarnation, the time at which it got its name. For example:
//
//	time 10  CREATE t   incarnation 10
//	time 20  DROP t     the drop at 20 covers incarnation 10, so each cluster moves t to its trash
//	time 30  UNDROP t   incarnation 30 is not covered, so each cluster restores its own copy
//
// In the code, that time is Incarnation.Since, and a drop record holds a catalog.TableTombstone.
// Trashed.SharedAt is zero after a local drop, one that is not shared.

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
//  2. So does a child that another cluster has dropped. If that DROP was of a later table of the same
//     name, the child stays, with a new incarnation.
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
		if lastDrop := a.state.tableTombstoneLocked(child.Identity()); lastDrop.TableSince > max(child.Since, trashedAt) {
			// A later table of that name was dropped.
			a.restoreTable(child, a.undropIncarnation(child.Identity(), s, child.Incarnation, true))
		} else {
			a.trashDelivered(child, t.Grace, lastDrop.DroppedAt)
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
func (a *applier) undropIncarnation(
	ident catalog.Identity, parent *catalog.Stable, old catalog.Incarnation, shared bool,
) catalog.Incarnation {
	next := a.newIncarnation(ident, parent)
	next.Since = max(next.Since, old.Since) // a later DROP must cover the copies of a cluster whose clock is ahead
	if shared {
		// The other clusters find their copy in the trash by its Generation and Span, so keep both.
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
	t.Incarnation = t.Incarnation.AfterUndrop(incarnation)
	a.putTable(t)
	a.markAllTime(t.Stable)
	a.changeObject(t.ID)
	a.forceResync()
}

// restoreStable is restoreTable for a super table in the trash. It returns the children whose
// names other tables have taken meanwhile; the caller moves them to the trash.
func (a *applier) restoreStable(s *catalog.Stable, incarnation catalog.Incarnation) (displaced []*catalog.Table) {
	a.setIncarnation(s, incarnation)
	s.Disturb(a.pos)
	return a.state.editor.AddStable(s)
}

// setIncarnation gives a super table the incarnation of an UNDROP, and forces a full resync.
func (a *applier) setIncarnation(s *catalog.Stable, incarnation catalog.Incarnation) {
	schema := *s.Schema()
	schema.Incarnation = schema.Incarnation.AfterUndrop(incarnation)
	a.putStable(s, &schema)
	a.markAllTime(s)
	a.changeObject(s.ID)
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
