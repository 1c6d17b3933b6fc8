package apply

import (
	"cmp"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file finds the local tables that receive the rows of a pipe's batch. The name is not enough. For
// example, if this cluster has dropped t and created it again, late rows of the old t must be discarded.
// Each such lifetime of a name is an incarnation.
//
// The two clusters may also order a table's columns differently, so each Destination has a Conversion.
//
// The lookup runs on the sink's leader, under the store's lock, and changes no table. The caller owns
// the results.

// Destination is the local table that receives the rows of one table of a batch.
type Destination struct {
	Table  *catalog.Table  // nil if the table was dropped; its rows are then discarded
	Schema *catalog.Schema // the schema of Table when FindDestinations ran
	From   *Conversion     // from the source's schema to Schema; one for all children of a super table
	// DropUnseen is true if the source has not seen the last drop of the table or its super table.
	DropUnseen bool
	// NewestWrite is an upper bound of the HLC timestamps of the table's rows and range tombstones. It is
	// zero if the caller need not look for conflicts: delivered values that lose to those local writes.
	NewestWrite hlc.Timestamp
}

// Conversion decodes blocks of another cluster's schema into the columns of a local schema.
type Conversion struct {
	Remote, Local *catalog.Schema
	Reader        *scan.Reader // set by the caller when it needs one
	Partial       bool         // Local has dropped a column that Remote still has; set with Reader
}

// Frozen returns the table with its schema fixed at d.Schema, for use by a reader.
func (d *Destination) Frozen() *catalog.Table {
	return catalog.TableWithSchema{Table: d.Table, ReadSchema: d.Schema}.Frozen()
}

// FindDestinations returns one Destination for each element of batch.Tables. The caller must already
// have merged the batch's tables and schemas into the catalog. Clients may have changed the catalog since,
// so it checks the super tables again, and then each table:
//
//	the table or its super table is dropped, on either side   a zero Destination
//	the table is missing, or its incarnation is not merged    fault.ErrUndescribed
//	a super table or plain table needs another merge          fault.ErrStaleDelivery
//
// It also returns a store.View of the rows that the caller must compare with the batch. In a resync that
// covers all destinations. Otherwise it covers those that may have conflicts, if detectConflicts is
// set. The caller closes the view, which is nil if none is needed.
func (v *LiveView) FindDestinations(batch *op.PipeBatch, resync, detectConflicts bool) ([]Destination, *store.View, error) {
	v.store.Lock()
	defer v.store.Unlock()

	destinations := make([]Destination, len(batch.Tables))
	var toCompare []*catalog.Table // the tables that the view must cover
	anyDrops := catalog.HasRecords(v.store.Records(), catalog.KeyTableTombstone)
	conversions, dropUnseen := map[*op.SchemaDef]*Conversion{}, map[*op.SchemaDef]bool{}
	if err := v.matchStablesLocked(batch, conversions, dropUnseen); err != nil {
		return nil, nil, err
	}

	for i := range batch.Tables {
		remote := &batch.Tables[i]
		local, conversion := v.catalog.Table(remote.Name), conversions[remote.Def]
		droppedAtSource := remote.Def.Schema == nil
		parentDropped := remote.Def.Name != "" && conversion == nil
		if droppedAtSource || parentDropped {
			continue
		}

		if local == nil || local.Identity() != remote.Identity() {
			local = nil
		}
		var lastDrop catalog.TableTombstone
		if anyDrops {
			lastDrop = v.tableTombstoneLocked(remote.Identity())
		}

		// The table is missing here, or was created at another time. Skip it if a DROP covers it. Otherwise
		// its definition must have been merged, or the source has to send it.
		if local == nil || local.Incarnation != remote.Incarnation {
			if !v.liveLocked(remote, lastDrop, local) {
				continue
			}
			if local == nil || local.Incarnation.Merge(remote.Incarnation) != local.Incarnation {
				return nil, nil, fault.ErrUndescribed
			}
		}

		if conversion == nil { // a plain table
			if p, err := v.planTableLocked(remote, v.Applied()); err != nil || p.Step != StepNone {
				return nil, nil, fault.ErrStaleDelivery
			}
			conversion = &Conversion{Remote: remote.Def.Schema, Local: local.Schema()}
		}

		dest := &destinations[i]
		// If the tombstone here adds anything to the source's, the source has not seen a DROP or UNDROP.
		tableDropUnseen := lastDrop.Merge(remote.TableTombstone) != remote.TableTombstone
		*dest = Destination{Table: local, Schema: local.Schema(), From: conversion, DropUnseen: dropUnseen[remote.Def] || tableDropUnseen}

		// A conflict needs a local write that is as new as some delivered row. Zero means unknown.
		if written := cmp.Or(local.NewestWrite, math.MaxUint64); written >= batch.Oldest && detectConflicts {
			dest.NewestWrite = written
		}
		if dest.NewestWrite != 0 || resync {
			toCompare = append(toCompare, local)
		}
	}

	if len(toCompare) == 0 && !resync {
		return destinations, nil, nil
	}
	return destinations, v.store.View(catalog.SeriesOf(v.store.Records(), toCompare), store.AllTime), nil
}

// matchStablesLocked adds each super table of the batch that is visible here to conversions, and also
// to dropUnseen if the source has not seen its last drop.
func (v *LiveView) matchStablesLocked(
	batch *op.PipeBatch, conversions map[*op.SchemaDef]*Conversion, dropUnseen map[*op.SchemaDef]bool,
) error {
	for _, def := range batch.Schemas {
		if def.Name == "" { // the schema of a plain table
			continue
		}
		if p, err := v.planStableLocked(def); err != nil || p.Step != StepNone { // a client has changed the super table since the merge
			return fault.ErrStaleDelivery
		}
		if v.hasStableLocked(def) {
			conversions[def] = &Conversion{Remote: def.Schema, Local: v.catalog.Stable(def.Name).Schema()}
			if def.TableTombstone != v.tableTombstoneLocked(def.Identity()) {
				dropUnseen[def] = true
			}
		}
	}
	return nil
}
