package apply

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// A pipe delivers the current state of a table in another cluster, not the statements that led to it.
// This file works out what must change here. For example, the remote t has the columns (ts, a, b). If
// the local t has (ts, a), the plan is StepMerge with a schema that adds b. If there is no local t, it
// is StepCreate. The first case that matches decides:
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
	tagged              *catalog.Schema         // declares tags
	Tombstones          catalog.RangeTombstones // the new range tombstones
}

// NewTags returns the tags that the step leaves in an existing table. ok is false if it changes none.
func (p *TablePlan) NewTags() (_ op.SetTags, ok bool) {
	if p.tags == nil {
		return op.SetTags{}, false
	}
	set := op.SetTags{Table: p.local.Name}
	for i, tag := range p.tagged.Tags() {
		set.Names, set.Tags = append(set.Names, tag.Name), append(set.Tags, p.tags[i].Value)
	}
	return set, true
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
	localDrop := v.tableTombstoneLocked(remote.Identity())
	sameName := v.catalog.Table(remote.Name)
	p := TablePlan{lastDrop: localDrop.Merge(remote.TableTombstone), Work: remote.DecodedBytes()}
	if sameName != nil && sameName.Identity() == remote.Identity() {
		p.local = sameName
	}
	p.Work += v.schemaMatchWork(remote, p.local)
	switch stable := v.catalog.Stable(remote.Name); {
	case p.lastDrop != localDrop: // the delivery has a new DROP or UNDROP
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
		p.tags, p.tagged = tags, schema
	}
	known := v.pipes.SharedRangeTombstones(v.store.Records(), p.local.ID)
	for _, tombstone := range remote.Tombstones {
		if known.Lacks(tombstone, at.StoredRange().From) {
			p.Tombstones = append(p.Tombstones, tombstone)
		}
	}
	p.Work += op.ValueBytes * len(known)
	if p.Tombstones != nil && len(known)+len(p.Tombstones) > MaxDeliveredTombstones {
		return p, fmt.Errorf("%w: table %s would have more than %d deleted ranges; DELETE one range that covers many of them",
			fault.ErrTooLarge, remote.Name, MaxDeliveredTombstones)
	}
	if p.changesRecord(remote) || p.Tombstones != nil {
		p.Step = StepMerge
	}
	return p, nil
}

// changesRecord reports whether merging remote changes the record of the local table.
func (p TablePlan) changesRecord(remote *op.TableState) bool {
	schemaChanged := p.Next != nil
	incarnationChanged := p.local.Incarnation.Merge(remote.Incarnation) != p.local.Incarnation
	ttlChanged := p.local.TTL.Merge(remote.TTL) != p.local.TTL
	return schemaChanged || incarnationChanged || ttlChanged || p.tags != nil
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
	p.local = v.catalog.Stable(remote.Name)
	p.lastDrop = localDrop.Merge(remote.TableTombstone)
	switch t := v.catalog.Table(remote.Name); {
	case t != nil && remote.Live(p.lastDrop, p.local): // check first: only one vgroup sees the table, and it must refuse all steps
		err = KindConflict(remote.Identity(), t.Identity().Kind())
	case p.lastDrop != localDrop: // the delivery has a new DROP or UNDROP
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

// KindConflict returns the *catalog.ConflictError for a name that has different kinds of table in two
// clusters. sink describes the local kind.
func KindConflict(source catalog.Identity, sink string) error {
	return &catalog.ConflictError{
		Table: source.Name, Source: source.Kind(), Sink: sink,
		Reason: "only one of them can keep the name; save the rows of the other, then DROP it on its side",
	}
}
