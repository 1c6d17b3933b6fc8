package apply

import (
	"cmp"

	"github.com/tarbitrator/tarbitrator/internal/sql"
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
func (a *applier) mergeTables(d *unpack.Reader) (Outcome, error) {
	grace, in := catalog.DecodeGrace(d), op.DecodePipeBatch(d)
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	// Advance the clock, so that later local changes win over the delivered ones.
	a.state.pipes.Used, a.at.HLCTime = true, max(a.at.HLCTime, in.Newest())
	for i, work := 0, 0; i < len(in.Tables) && work < MaxMergeBytes; i++ {
		if in.Tables[i].Described { // otherwise the batch only names the table
			work += a.mergeTable(&in.Tables[i], grace)
		}
	}
	return Outcome{}, nil
}

// mergeTable runs each merge step at most once, in order. It ignores conflicts: the leader detects
// them, and any remaining work, when it plans again. It returns the work of the largest step.
func (a *applier) mergeTable(in *op.TableState, grace catalog.Grace) (work int) {
	for done := StepNone; done < StepMerge; {
		p, err := a.state.planTableLocked(in, a.at)
		work = max(work, p.Work)
		if err != nil || p.Step <= done {
			break
		}
		switch done = p.Step; done {
		case StepDrop:
			a.applyRemoteDrop(in, p, grace)
		case StepCreate:
			a.createRemoteTable(in)
		default:
			a.applyMerge(in, p)
		}
	}
	return work
}

// applyRemoteDrop performs StepDrop: it records a DROP or UNDROP of another cluster, and moves the
// local table to the trash if the drop covers it.
func (a *applier) applyRemoteDrop(in *op.TableState, p TablePlan, grace catalog.Grace) {
	a.mergeDrop(in.Identity(), p.last)
	switch {
	case p.own == nil: // nothing to drop, but the tombstone may also report an UNDROP
		a.showUndroppedChild(in.Identity(), p.last)
	case !p.last.Covers(p.own.Incarnation): // an earlier table of this name was dropped
		a.forceResync() // the local table may have received rows of the dropped one
	case a.state.liveLocked(in, p.last, p.own) && in.Revives(p.own.Incarnation):
		a.showTable(p.own, in.Incarnation) // dropped and already undropped: keep the table
	default:
		a.hideTable(p.own, grace, p.last.At)
	}
}

// createRemoteTable creates a table of another cluster. If that cluster has undropped the table,
// this cluster's own copy leaves the trash instead.
func (a *applier) createRemoteTable(in *op.TableState) {
	stable, as := a.stable(in.Def.Name), a.state.tableTombstoneLocked(in.Identity()).WithUndrop(in.Incarnation)
	if old := a.state.catalog.RevivedBy(in.Identity(), stable, as); old != nil {
		a.showTable(old.Table, as)
		return
	}
	a.pos++ // allocate the table's ID
	schema := *a.withRetirements(in.Identity(), in.Def.Schema, as)
	schema.Changed = a.pos
	o := catalog.Object{Name: in.Name, Created: in.Created.HLCTime, Schema: &schema, History: catalog.History{Origin: in.Created.Origin, Incarnation: in.Incarnation}}
	t := catalog.NewTable(a.pos, &o, stable)
	if stable != nil {
		tags := make([]op.TagState, len(stable.Schema().Tags()))
		in.MergeTags(stable.Schema(), tags)
		a.storeTags(t, tags)
	}
	a.putTable(t)
}

// storeTags sets the tag values of a table before it enters the catalog.
func (a *applier) storeTags(t *catalog.Table, tags []op.TagState) {
	s := t.Schema()
	next := &catalog.TagValues{Values: make([]sql.Value, s.Slots()), Versions: make([]block.Version, s.Slots()), Set: a.pos}
	for i, tag := range tags {
		next.Values[s.Slot(i)], next.Versions[s.Slot(i)] = tag.Value, tag.Version
	}
	t.SetTags(next)
}

// applyMerge updates a table that both clusters have with the incarnation, schema, tags and range
// tombstones that the delivery adds.
func (a *applier) applyMerge(in *op.TableState, p TablePlan) {
	t := p.own
	if merged := t.Incarnation.Merge(in.Incarnation); merged != t.Incarnation || p.Next != nil || p.tags != nil {
		t = t.Clone()
		t.Incarnation = merged
		if p.Next != nil {
			p.Next.Changed = a.pos
			t.SetSchema(p.Next)
		}
		if p.tags != nil {
			a.storeTags(t, p.tags)
		}
		a.putTable(t)
	}
	if p.Tombstones != nil {
		a.addRangeTombstones(t, p.Tombstones, true)
	}
	if p.Resync {
		a.forceResync()
	}
}

// mergeStable merges a delivered super table, by the same three steps as mergeTable. A conflict that
// appears after the first step ends the merge without a fault, unless a table has the name. The
// leader finds that conflict when it plans again.
func (a *applier) mergeStable(cmd op.MergeStable) Outcome {
	in, _ := cmd.Parse() // the decoder has checked it
	for done := StepNone; ; {
		p, err := a.state.planStableLocked(in)
		switch {
		case err != nil && a.table(in.Name) != nil:
			return Outcome{Fault: fault.TableExists}
		case err != nil && done == StepNone:
			return Outcome{Fault: fault.StaleDelivery}
		case p.Step <= done: // no step is left
			return Outcome{}
		}
		switch done = p.Step; done {
		case StepDrop:
			a.applyRemoteStableDrop(in, p, cmd.Grace)
		case StepCreate:
			a.createRemoteStable(in, cmd.Grace)
		default:
			p.Next.Changed = a.pos
			a.putStable(p.own, p.Next)
			if p.Resync {
				a.forceResync()
			}
		}
	}
}

// applyRemoteStableDrop records another cluster's drop of a super table, and moves the local
// one to the trash if the drop covers it.
func (a *applier) applyRemoteStableDrop(in *op.Definition, p StablePlan, grace catalog.Grace) {
	a.mergeDrop(in.Identity(), p.last)
	switch {
	case p.own == nil: // nothing to drop
	case !p.last.Covers(p.own.Schema().Incarnation): // an earlier super table of this name was dropped
		a.forceResync()
	case in.Live(p.last, p.own) && in.Schema.Incarnation.Revives(p.own.Schema().Incarnation):
		a.setIncarnation(p.own, in.Schema.Incarnation) // dropped and already undropped: keep it
	default:
		a.hide(&catalog.Trashed{Name: in.Name, Stable: p.own, Grace: grace, Shared: p.last.At})
	}
}

// createRemoteStable creates a super table of another cluster. If that cluster has undropped it, the
// local copy leaves the trash instead, without the children that were dropped or lost their names
// meanwhile.
func (a *applier) createRemoteStable(in *op.Definition, grace catalog.Grace) {
	as := a.state.tableTombstoneLocked(in.Identity()).WithUndrop(in.Schema.Incarnation)
	old := a.state.catalog.RevivedBy(in.Identity(), nil, as)
	if old == nil {
		schema := *a.withRetirements(in.Identity(), in.Schema, as)
		schema.Changed = a.pos
		a.newStable(in.Name, &schema)
		return
	}
	for _, child := range a.showStable(old.Stable, as) {
		a.hideTable(child, old.Grace, old.Shared)
	}
	// Apply the DROPs and UNDROPs of children that arrived while the super table was in the trash.
	drops := a.dropsUnder(old.Stable)
	for _, child := range a.childrenCoveredByDrops(old.Stable, drops) {
		a.hideTable(child, cmp.Or(grace, old.Grace), a.state.tableTombstoneLocked(child.Identity()).At)
	}
	a.showUndroppedChildren(drops)
}
