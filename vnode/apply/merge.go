package apply

import (
	"cmp"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file merges the tables and super tables that a pipe delivers from another cluster into the
// local catalog. It runs in Apply, under the store's lock.
//
// A pipe delivers the state of a table, not the statements that led to it. A name can be dropped and
// reused, so that state includes two times: when the table got its name (its incarnation), and when
// the name was last dropped (its table tombstone). A drop covers, or applies to, the tables that got
// the name before it; catalog.TableTombstone.Covers has the one exception.
//
// A merge has up to three steps, and merge_plan.go selects the next one that is needed:
//
//  1. StepDrop: record a drop that is new here. If it covers the local table, move that to the trash.
//  2. StepCreate: create the table if it is missing, or restore it from the trash after an UNDROP.
//  3. StepMerge: add the remote columns, tag values and deleted ranges to the local table.
//
// For example, both clusters have t, created at time 10. The other cluster drops t at 20, creates it
// again at 30, and delivers "t since 30, dropped at 20". Step 1 moves the local t to the trash, and
// step 2 creates the new t. A late delivery of "t since 10" is ignored, because the drop covers it.
//
// Invariant: the result does not depend on the order or repetition of deliveries.

// mergeTables merges the table definitions of a delivery. It must be alone in its
// log entry, because the tables that it creates use the object ids after its own.
// It stops after MaxMergeBytes of work; the leader proposes the rest again.
func (a *applier) mergeTables(d *unpack.Reader, undoable bool) (Outcome, error) {
	grace, batch := catalog.DecodeGrace(d), op.DecodePipeBatch(d)
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	a.state.pipes.Used = true
	// Advance the clock, so that later local changes win over the delivered ones.
	a.applied.HLCTime = max(a.applied.HLCTime, batch.Newest())
	for i, work := 0, 0; i < len(batch.Tables) && work < MaxMergeBytes; i++ {
		if batch.Tables[i].Described { // otherwise the batch only names the table
			work += a.mergeTable(&batch.Tables[i], grace, undoable)
		}
	}
	return Outcome{}, nil
}

// mergeTable runs each merge step at most once, in order. It stops if the remote table is
// incompatible with the local catalog. The leader detects that, and any remaining work, when it plans
// again. mergeTable returns the work of the largest step, which counts towards MaxMergeBytes.
func (a *applier) mergeTable(remote *op.TableState, grace catalog.Grace, undoable bool) (work int) {
	for done := StepNone; done < StepMerge; {
		plan, err := a.state.planTableLocked(remote, a.applied)
		work = max(work, plan.Work)
		if err != nil || plan.Step <= done {
			break
		}
		done = plan.Step
		switch plan.Step {
		case StepDrop:
			a.applyRemoteDrop(remote, plan, grace)
		case StepCreate:
			a.createRemoteTable(remote)
		default:
			isNew := plan.local.ID == a.pos // it has no rows to hold
			if undoable && !isNew {
				a.holdDelivered(plan.local, plan.Tombstones, grace)
			} else if plan.Tombstones != nil {
				a.addFinal(plan.local, plan.Tombstones)
			}
			a.applyMerge(remote, plan)
		}
	}
	return work
}

// applyRemoteDrop performs StepDrop: it records a DROP or UNDROP of another cluster, and moves the
// local table to the trash if the drop covers it.
func (a *applier) applyRemoteDrop(remote *op.TableState, plan TablePlan, grace catalog.Grace) {
	a.mergeDrop(remote.Identity(), plan.lastDrop)
	switch {
	case plan.local == nil: // nothing to drop, but the tombstone may also report an UNDROP
		a.restoreUndroppedChild(remote.Identity(), plan.lastDrop)
	case !plan.lastDrop.Covers(plan.local.Incarnation): // an earlier table of this name was dropped
		a.forceResync() // the local table may have received rows of the dropped one
	case a.state.liveLocked(remote, plan.lastDrop, plan.local) && remote.Revives(plan.local.Incarnation):
		a.restoreTable(plan.local, remote.Incarnation) // dropped and already undropped: keep the table
	default:
		a.trashDelivered(plan.local, grace, plan.lastDrop.DroppedAt)
	}
}

// createRemoteTable creates a table of another cluster. If that cluster has undropped the table,
// this cluster's own copy leaves the trash instead.
func (a *applier) createRemoteTable(remote *op.TableState) {
	stable := a.stable(remote.Def.Name)
	incarnation := a.state.tableTombstoneLocked(remote.Identity()).WithUndrop(remote.Incarnation)
	if trashed := a.state.catalog.RevivedBy(remote.Identity(), stable, incarnation); trashed != nil {
		a.restoreTable(trashed.Table, incarnation)
		return
	}
	a.pos++ // allocate the table's ID
	schema := *a.withRetirements(remote.Identity(), remote.Def.Schema, incarnation)
	schema.Changed = a.pos
	o := catalog.Object{
		Name:    remote.Name,
		Created: remote.Created.HLCTime,
		TTL:     remote.TTL,
		Schema:  &schema,
		History: catalog.History{Origin: remote.Created.Origin, Incarnation: remote.Incarnation},
	}
	t := catalog.NewTable(a.pos, &o, stable)
	if stable != nil {
		tags := make([]op.TagState, len(stable.Schema().Tags()))
		remote.MergeTags(stable.Schema(), tags)
		a.storeTags(t, tags)
	}
	a.putTable(t)
}

// storeTags sets the tag values of a table before it enters the catalog.
func (a *applier) storeTags(t *catalog.Table, tags []op.TagState) {
	s := t.Schema()
	next := &catalog.TagValues{Values: make([]col.Value, s.Slots()), Versions: make([]block.Version, s.Slots()), Set: a.pos}
	for i, tag := range tags {
		next.Values[s.Slot(i)], next.Versions[s.Slot(i)] = tag.Value, tag.Version
	}
	t.SetTags(next)
}

// applyMerge updates a table that both clusters have with the incarnation, TTL, schema, tags and range
// tombstones that the delivery adds.
func (a *applier) applyMerge(remote *op.TableState, plan TablePlan) {
	t := plan.local
	if plan.changesRecord(remote) {
		t = t.Clone()
		t.Incarnation = t.Incarnation.Merge(remote.Incarnation)
		t.TTL = t.TTL.Merge(remote.TTL)
		if plan.Next != nil {
			plan.Next.Changed = a.pos
			t.SetSchema(plan.Next)
		}
		if plan.tags != nil {
			a.storeTags(t, plan.tags)
			a.markTags(t.Stable)
		}
		a.putTable(t)
	}
	if plan.Tombstones != nil {
		a.addRangeTombstones(t, plan.Tombstones, true)
	}
	if plan.Resync {
		a.forceResync()
	}
}

// mergeStable merges a delivered super table, by the same three steps as mergeTable. An incompatibility
// that appears after the first step ends the merge without a fault, unless a table has the name. The
// leader finds it when it plans again.
func (a *applier) mergeStable(cmd op.MergeStable) Outcome {
	remote, _ := cmd.Parse() // the decoder has checked it
	for done := StepNone; ; {
		plan, err := a.state.planStableLocked(remote)
		if plan.Step == StepMerge && a.tooWide(plan.Next) {
			plan, err = StablePlan{}, fault.ErrTableLimit
		}
		switch {
		case err != nil && a.table(remote.Name) != nil:
			return Outcome{Fault: fault.TableExists}
		case err != nil && done == StepNone:
			return Outcome{Fault: fault.StaleDelivery}
		case plan.Step <= done: // no step is left
			return Outcome{}
		}
		done = plan.Step
		switch plan.Step {
		case StepDrop:
			a.applyRemoteStableDrop(remote, plan, cmd.Grace)
		case StepCreate:
			a.createRemoteStable(remote, cmd.Grace)
		default:
			plan.Next.Changed = a.pos
			a.putStable(plan.local, plan.Next)
			if plan.Resync {
				a.forceResync()
			}
		}
	}
}

// applyRemoteStableDrop records another cluster's drop of a super table, and moves the local
// one to the trash if the drop covers it.
func (a *applier) applyRemoteStableDrop(remote *op.SchemaDef, plan StablePlan, grace catalog.Grace) {
	a.mergeDrop(remote.Identity(), plan.lastDrop)
	switch {
	case plan.local == nil: // nothing to drop
	case !plan.lastDrop.Covers(plan.local.Schema().Incarnation): // an earlier super table of this name was dropped
		a.forceResync()
	case remote.Live(plan.lastDrop, plan.local) && remote.Schema.Incarnation.Revives(plan.local.Schema().Incarnation):
		a.setIncarnation(plan.local, remote.Schema.Incarnation) // dropped and already undropped: keep it
	default:
		a.moveToTrash(&catalog.Trashed{
			Name: remote.Name, Stable: plan.local, Grace: grace, SharedAt: plan.lastDrop.DroppedAt, Delivered: true,
		})
	}
}

// createRemoteStable creates a super table of another cluster. If that cluster has undropped it, the
// local copy leaves the trash instead, without the children that were dropped or lost their names
// meanwhile.
func (a *applier) createRemoteStable(remote *op.SchemaDef, grace catalog.Grace) {
	incarnation := a.state.tableTombstoneLocked(remote.Identity()).WithUndrop(remote.Schema.Incarnation)
	trashed := a.state.catalog.RevivedBy(remote.Identity(), nil, incarnation)
	if trashed == nil {
		schema := *a.withRetirements(remote.Identity(), remote.Schema, incarnation)
		schema.Changed = a.pos
		a.newStable(remote.Name, &schema)
		return
	}
	for _, child := range a.restoreStable(trashed.Stable, incarnation) {
		a.trashTable(child, trashed.Grace, trashed.SharedAt)
	}
	// Apply the DROPs and UNDROPs of children that arrived while the super table was in the trash.
	drops := a.dropsUnder(trashed.Stable)
	for _, child := range a.childrenCoveredByDrops(trashed.Stable, drops) {
		a.trashDelivered(child, cmp.Or(grace, trashed.Grace), a.state.tableTombstoneLocked(child.Identity()).DroppedAt)
	}
	a.restoreUndroppedChildren(drops)
}
