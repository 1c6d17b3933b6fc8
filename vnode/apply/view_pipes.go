package apply

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file has the reads that a pipe makes of a replica, through its read-only LiveView. A pipe ships
// batches of tables and rows from a source cluster to a sink.
//
//   - The source asks whether it can continue from the log (CanShip, RetentionPin), and describes
//     its tables for a batch (TableState, TableTombstone, SharedDropsOf).
//   - The sink asks how much has arrived (StreamCheckpoint), and which of its own DELETEs could hide
//     the rows of a batch (LocalRangeTombstones).
//
// A DROP leaves a table tombstone, and a DELETE leaves a range tombstone. Either is shared if pipes
// ship it to other clusters, and local otherwise. A retention pin keeps the log entries that an
// outgoing pipe still needs. A stream checkpoint is the sink's progress in one incoming stream.
//
// Apply owns the state, and nothing here changes it. Each exported method of LiveView except Pipes takes
// the store's lock, so it never sees half an entry, but entries may be applied between two calls. The
// suffix Locked means that the caller holds that lock.

// Pipes returns the published PipeState. It never blocks. The caller must not modify the result.
func (v *LiveView) Pipes() *PipeStateView { return v.pipesView.Load() }

// CanShip reports whether a pipe has a retention pin and needs no resync after the given entry. It also
// returns the last entry that may have data for a pipe. Unlike Pipes, it waits for a running Apply,
// so the answer covers every change that the caller has seen in the catalog.
func (v *LiveView) CanShip(pipe uint64, after id.Index) (last id.Index, ok bool) {
	v.store.Lock()
	defer v.store.Unlock()
	return v.pipes.LastDataIndex, after >= v.pipes.ResyncBefore && v.pipes.pinOf(pipe) != nil
}

// TableTombstone returns the tombstone that shared DROPs have left for ident, which is a table's name,
// kind and super table. It is zero if there is none.
func (v *LiveView) TableTombstone(ident catalog.Identity) catalog.TableTombstone {
	v.store.Lock()
	defer v.store.Unlock()
	return v.tableTombstoneLocked(ident)
}

// SharedDropsOf returns the records of the shared DROPs of a name for which wanted returns true.
// wanted runs under the store's lock, so it must not call the LiveView.
func (v *LiveView) SharedDropsOf(name string, wanted func(catalog.DropRecord) bool) []catalog.DropRecord {
	v.store.Lock()
	defer v.store.Unlock()
	return v.pipes.SharedDrops(v.store.Records(), catalog.DropsOf(name), wanted)
}

// dropRecordLocked returns the record that stores the table tombstone of ident. It returns zero if
// there is none, or if the DROP has since become local.
func (v *LiveView) dropRecordLocked(ident catalog.Identity) catalog.DropRecord {
	if r := catalog.DropRecordOf(v.store.Records(), ident); v.pipes.shares(r.Index) {
		return r
	}
	return catalog.DropRecord{}
}

// tableTombstoneLocked is TableTombstone for a caller that holds the store's lock.
func (v *LiveView) tableTombstoneLocked(ident catalog.Identity) catalog.TableTombstone {
	return v.dropRecordLocked(ident).TableTombstone
}

// RetentionPin returns the retention pin of a pipe, or the zero value if it has none.
func (v *LiveView) RetentionPin(pipe uint64) RetentionPin {
	v.store.Lock()
	defer v.store.Unlock()
	pin := v.pipes.pinOf(pipe)
	if pin == nil {
		return RetentionPin{}
	}
	pinned := *pin
	pinned.SenderState = v.store.Records().Get(catalog.ObjectKey(catalog.KeySenderState, catalog.ObjectID(pipe)))
	return pinned
}

// StreamCheckpoints returns the checkpoints of all incoming streams of this vgroup.
func (v *LiveView) StreamCheckpoints() map[op.StreamID]op.StreamCheckpoint {
	v.store.Lock()
	defer v.store.Unlock()
	all, _ := readStreamCheckpoints(v.store.Records()) // Load has validated them
	return all
}

// StreamCheckpoint returns the checkpoint of a stream. Before its first delivery, only the delivery
// counter, Count, is set.
func (v *LiveView) StreamCheckpoint(of op.StreamID) op.StreamCheckpoint {
	v.store.Lock()
	defer v.store.Unlock()
	return v.streamCheckpointLocked(of)
}

func (v *LiveView) streamCheckpointLocked(of op.StreamID) op.StreamCheckpoint {
	if record := v.store.Records().Get(of.Key()); record != nil {
		d := unpack.Checked(record)
		return op.DecodeStreamCheckpoint(&d) // Load has validated it
	}
	return op.StreamCheckpoint{Count: v.pipes.initialCount}
}

// TableState returns the state that a pipe ships for t, with all its shared range tombstones.
// def holds the schema of t.
func (v *LiveView) TableState(t *catalog.Table, def *op.SchemaDef) op.TableState {
	v.store.Lock()
	defer v.store.Unlock()
	records := v.store.Records()
	return op.TableState{
		Name: t.Name, Def: def, Incarnation: t.Incarnation, Described: true, TableTombstone: v.tableTombstoneLocked(t.Identity()),
		Created: v.creation(t), TTL: t.TTL, Tags: v.tagStates(t, def.Schema), Tombstones: v.pipes.SharedRangeTombstones(records, t.ID),
	}
}

// tagStates returns the values of a table's tags with their versions, in the order of schema. A value
// that is not NULL and has no version of its own was set by CREATE, and gets that statement's version.
func (v *LiveView) tagStates(t *catalog.Table, schema *catalog.Schema) (tags []op.TagState) {
	versions := t.TagValues().Versions
	for i := range schema.Tags() {
		tag := op.TagState{Value: schema.Tag(t, i)}
		if slot := schema.Slot(i); slot < len(versions) {
			tag.Version = versions[slot]
		}
		if tag.Version == block.Absent && !tag.IsNull() {
			tag.Version = v.creation(t)
		}
		tags = append(tags, tag)
	}
	return tags
}

// creation returns the version of the statement that created a table.
func (v *LiveView) creation(t *catalog.Table) block.Version {
	return block.Version{HLCTime: hlc.At(t.Created), Origin: cmp.Or(t.Origin, v.cfg.Cluster)}
}

// TableWithTombstones is a table with some of its range tombstones.
type TableWithTombstones struct {
	ID         catalog.ObjectID
	Tombstones catalog.RangeTombstones
}

// LocalRangeTombstones returns the local range tombstones that could hide rows of the batch. The key
// is the table's index in in.Tables; tables without such tombstones are left out.
//
// A tombstone has no flag that marks it as local. The result is therefore the tombstones of the table's
// current series that its shared ones do not cover, plus those for rows that expired under an earlier,
// shorter KEEP.
func (v *LiveView) LocalRangeTombstones(in *op.PipeBatch) map[int]TableWithTombstones {
	v.store.Lock()
	defer v.store.Unlock()
	records := v.store.Records()
	expired := v.Applied().Expiry.Tombstones
	local := map[int]TableWithTombstones{}
	if !catalog.HasRecords(records, catalog.KeyRangeTombstones) && len(expired) == 0 {
		return nil
	}
	for i := range in.Tables {
		t := v.catalog.Table(in.Tables[i].Name)
		if t == nil {
			continue
		}
		// NewestWrite also covers the tombstones of the table, and they cannot hide newer rows.
		batchIsNewer := t.NewestWrite != 0 && t.NewestWrite < in.Oldest
		if batchIsNewer && len(expired) == 0 {
			continue
		}
		shared := v.pipes.SharedRangeTombstones(records, t.ID)
		isShared := func(e catalog.RangeTombstone) bool { return !shared.Lacks(e, v.Applied().StoredRange().From) }
		unshared := slices.DeleteFunc(catalog.RangeTombstonesOf(records, t.Series), isShared)
		if list := unshared.Union(expired.ForSeries(t.Series)); len(list) > 0 {
			local[i] = TableWithTombstones{t.ID, list}
		}
	}
	return local
}
