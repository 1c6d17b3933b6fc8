package apply

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file compares a table or super table that a pipe delivers from another cluster with the local
// catalog, and selects the next step of merging it. The first case that matches decides:
//
//	the delivery has a DROP or UNDROP that is new here     StepDrop
//	the remote table is dropped, there or here             StepNone
//	both clusters have the table                           StepMerge, or StepNone if nothing is new
//	another kind of table has the name here                a *catalog.ConflictError
//	the name is free                                       StepCreate
//
// Planning changes nothing; merge.go performs the steps. The leader plans to decide whether to propose
// an entry. Apply plans again, because the state may have changed. The suffix Locked means that the
// caller holds the store's lock.
//
// Both clusters have a table if its identity is equal: the name, the kind of table and, for a child,
// the super table. Its incarnation says when it got that name, which distinguishes it from a dropped
// predecessor. StepDrop comes first, so that a new table is not merged into such a predecessor.
//
// A plan also has two cost estimates. Work limits how many tables one log entry merges. Growth is the
// catalog memory that the leader reserves before it proposes the entry.

// MergeStep is one step of a merge. The steps are taken in this order.
type MergeStep uint8

// The steps of a merge.
const (
	StepNone   MergeStep = iota // the local table is up to date
	StepDrop                    // record a drop, and move the dropped table to the trash
	StepCreate                  // create the table, or restore it from the trash
	StepMerge                   // merge incarnations, columns, tags and range tombstones
)

// TablePlan is the next step for one table.
type TablePlan struct {
	Step     MergeStep
	local    *catalog.Table         // the local table with the same identity, or nil
	lastDrop catalog.TableTombstone // the drops of the name that either cluster has recorded
	// Work estimates the cost of the step, as the decoded size of its inputs. A short definition
	// can refer to a wide table, so the size of a delivery does not bound it.
	Work int

	// For StepMerge:
	catalog.SchemaMerge                         // provides Next, the new schema or nil, and Resync
	tags                []op.TagState           // nil if they do not change
	Tombstones          catalog.RangeTombstones // the new range tombstones
}

// hasStableLocked reports whether the super table of a definition is visible here. It
// returns true for the definition of a plain table.
func (v *LiveView) hasStableLocked(def *op.SchemaDef) bool {
	local := v.catalog.Stable(def.Name)
	return def.Name == "" || local != nil && def.Live(v.tableTombstoneLocked(def.Identity()), local)
}

// liveLocked reports whether a delivered table should be visible here: it exists at the source,
// lastDrop does not remove it, and its super table is visible. local is the local table, or nil.
func (v *LiveView) liveLocked(remote *op.TableState, lastDrop catalog.TableTombstone, local *catalog.Table) bool {
	var here catalog.Incarnation
	if local != nil {
		here = local.Incarnation
	}
	return remote.Def.Schema != nil && lastDrop.Admits(remote.Incarnation, here) && v.hasStableLocked(remote.Def)
}

// PlanTable returns the next step for merging a delivered table. It fails with a *catalog.ConflictError or fault.ErrTooLarge.
func (v *LiveView) PlanTable(remote *op.TableState) (TablePlan, error) {
	v.store.Lock()
	defer v.store.Unlock()
	return v.planTableLocked(remote, v.Applied())
}

// planTableLocked returns the next step for merging remote. It returns a *catalog.ConflictError if the name
// belongs to another kind of table or the schemas conflict.
func (v *LiveView) planTableLocked(remote *op.TableState, at catalog.Applied) (TablePlan, error) {
	localDrop, sameName := v.tableTombstoneLocked(remote.Identity()), v.catalog.Table(remote.Name)
	p := TablePlan{lastDrop: localDrop.Merge(remote.TableTombstone), Work: remote.DecodedBytes()}
	if sameName != nil && sameName.Identity() == remote.Identity() {
		p.local = sameName
	}
	// Add the cost of matching the two schemas. For children, MatchedSchema shows whether that is cached.
	if parent := v.catalog.Stable(remote.Def.Name); parent != nil && remote.Def.MatchedSchema != parent.Schema() {
		p.Work += parent.Schema().DecodedBytes() + remote.Def.Schema.DecodedBytes() // see op.TableState.MergeTags
	} else if p.local != nil && parent == nil {
		p.Work += p.local.Schema().DecodedBytes()
	}
	switch stable := v.catalog.Stable(remote.Name); {
	case p.lastDrop != localDrop:
		p.Step = StepDrop
	case !v.liveLocked(remote, p.lastDrop, p.local): // dropped: StepNone
	case p.local != nil:
		return v.planMergeLocked(p, remote, at)
	case sameName != nil:
		return p, KindConflict(remote.Identity(), sameName.Identity().Kind())
	case stable != nil:
		return p, KindConflict(remote.Identity(), stable.Identity().Kind())
	default:
		p.Step = StepCreate
	}
	return p, nil
}

// planMergeLocked completes the plan for a table that both clusters have. The step stays StepNone if remote
// has nothing new.
func (v *LiveView) planMergeLocked(p TablePlan, remote *op.TableState, at catalog.Applied) (_ TablePlan, err error) {
	// A plain table has its own schema to merge, and a child has tag values.
	if schema := p.local.Schema(); p.local.Stable == nil {
		if p.SchemaMerge, err = schema.Merge(remote.Name, remote.Def.Schema); err != nil {
			return p, err
		}
	} else if tags := v.tagStates(p.local, schema); remote.MergeTags(schema, tags) {
		p.tags = tags
	}
	tombstones := v.pipes.SharedRangeTombstones(v.store.Records(), p.local.ID)
	for _, e := range remote.Tombstones {
		if tombstones.Missing(e, at.StoredRange().From) {
			p.Tombstones = append(p.Tombstones, e)
		}
	}
	p.Work += op.ValueBytes * len(tombstones)
	if p.Tombstones != nil && len(tombstones)+len(p.Tombstones) > MaxDeliveredTombstones {
		return p, fmt.Errorf("%w: table %s would have more than %d deleted ranges; DELETE one range that covers many of them", fault.ErrTooLarge, remote.Name, MaxDeliveredTombstones)
	}
	if p.Next != nil || p.tags != nil || p.Tombstones != nil || p.local.Incarnation.Merge(remote.Incarnation) != p.local.Incarnation {
		p.Step = StepMerge
	}
	return p, nil
}

// Growth returns by how much the catalog grows when the plan merges remote, the state of a table
// that a pipe has delivered, into the local table. stable is nil for a plain table.
func (p TablePlan) Growth(remote *op.TableState, stable *catalog.Stable) (bytes int64) {
	switch {
	case p.Step == StepNone: // the local table is up to date
	case p.Step == StepMerge:
		bytes = int64(len(p.Tombstones)) * catalog.TombstoneBytes
		if p.Next != nil {
			bytes += max(0, p.Next.MemoryBytes()-p.local.Schema().MemoryBytes())
		}
		if p.tags != nil {
			old := p.local.TagValues().Values
			bytes += max(0, tagStateBytes(p.local.Schema().Slots(), p.tags)-catalog.TagBytes(len(old), old))
		}
	case remote.Def.Schema == nil && p.local == nil: // only the record of a drop
		bytes = catalog.RecordOverhead + catalog.TextBytes(len(remote.Name)+len(remote.Def.Name))
	case remote.Def.Schema == nil: // the drop of a table that is already counted
	case stable == nil:
		bytes = catalog.TableBytes(remote.Name) + remote.Def.Schema.MemoryBytes() + int64(len(remote.Tombstones))*catalog.TombstoneBytes
	default:
		bytes = catalog.TableBytes(remote.Name) + tagStateBytes(stable.Schema().Slots(), remote.Tags) + int64(len(remote.Tombstones))*catalog.TombstoneBytes
	}
	return bytes
}

func tagStateBytes(slots int, tags []op.TagState) int64 {
	bytes := catalog.TagBytes(slots, nil)
	for i := range tags {
		bytes += catalog.TextBytes(len(tags[i].Text))
	}
	return bytes
}

// StablePlan is the next step in merging another cluster's state of a super table.
type StablePlan struct {
	Step                MergeStep
	local               *catalog.Stable        // the local super table, or nil
	lastDrop            catalog.TableTombstone // the drops of the name that either cluster has recorded
	catalog.SchemaMerge                        // for StepMerge
}

// PlanStable returns the next step for merging a delivered super table, or a *catalog.ConflictError.
func (v *LiveView) PlanStable(remote *op.SchemaDef) (StablePlan, error) {
	v.store.Lock()
	defer v.store.Unlock()
	return v.planStableLocked(remote)
}

// planStableLocked returns the next step for merging remote. It returns a *catalog.ConflictError if the name
// belongs to a table or the schemas conflict.
func (v *LiveView) planStableLocked(remote *op.SchemaDef) (p StablePlan, err error) {
	localDrop := v.tableTombstoneLocked(remote.Identity())
	p.local, p.lastDrop = v.catalog.Stable(remote.Name), localDrop.Merge(remote.TableTombstone)
	switch t := v.catalog.Table(remote.Name); {
	case t != nil && remote.Live(p.lastDrop, p.local): // check first: only one vgroup sees the table, and it must refuse all steps
		err = KindConflict(remote.Identity(), t.Identity().Kind())
	case p.lastDrop != localDrop:
		p.Step = StepDrop
	case !remote.Live(p.lastDrop, p.local): // dropped: StepNone
	case p.local == nil:
		p.Step = StepCreate
	default:
		if p.SchemaMerge, err = p.local.Schema().Merge(remote.Name, remote.Schema); p.Next != nil {
			p.Step = StepMerge
		}
	}
	return p, err
}

// Growth returns by how much the catalog of each vgroup grows when the plan merges remote, the
// definition of a super table that a pipe has delivered, into the local one.
func (p StablePlan) Growth(remote *op.SchemaDef) int64 {
	switch {
	case p.Step == StepMerge:
		return p.Next.MemoryBytes() - p.local.Schema().MemoryBytes()
	case remote.Schema != nil:
		return catalog.TableBytes(remote.Name) + remote.Schema.MemoryBytes()
	case p.local == nil: // only the record of a drop
		return catalog.RecordOverhead + catalog.TextBytes(len(remote.Name))
	}
	return 0
}

// KindConflict returns the *catalog.ConflictError for a name that has different kinds of table in two
// clusters. sink describes the local kind.
func KindConflict(source catalog.Identity, sink string) error {
	return &catalog.ConflictError{
		Table: source.Name, Source: source.Kind(), Sink: sink,
		Reason: "only one of them can keep the name; save the rows of the other, then DROP it on its side",
	}
}

const (
	// MaxMergeBytes bounds the work of merging a delivery's tables in one entry. See
	// TablePlan.Work.
	MaxMergeBytes = 4 << 20
	// MaxDeliveredTombstones is the number of range tombstones beyond which a table accepts no more
	// from pipes.
	MaxDeliveredTombstones = 1 << 20
)
