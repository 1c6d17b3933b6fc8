package op

import (
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file numbers the kinds of statement, and classifies them. The numbers are stored in the log, so
// they must not change or be reused.
//
// Terms in the lists below: a successor in a split adopts the data of an old vgroup. A retention pin
// keeps the log entries that a pipe still needs. A series is the ID under which a table's rows are
// stored. Dated wraps a statement about a super table with the time at which the mnode accepted it.

// Kind identifies the type of a statement in the log.
type Kind uint8

// The kinds that have an Op type of the same name.
const (
	KindInsert       Kind = 1
	KindCreateStable Kind = 2
	KindCreateTable  Kind = 3
	KindCreateChild  Kind = 4
	KindSetTags      Kind = 9
	KindTrash        Kind = 11
	KindUndrop       Kind = 12
	KindPurge        Kind = 13
	KindAlter        Kind = 17
	KindDelete       Kind = 18
	KindSetKeep      Kind = 25
	KindDated        Kind = 27
	KindMergeStable  Kind = 28
	KindAlignStable  Kind = 35
	KindSetTTL       Kind = 42

	KindExtendStables Kind = 37
	KindEndDelete     Kind = 46
)

// The internal kinds, which have no Op type.
const (
	KindSeal            Kind = 14 // split: seal or unseal the old vgroup
	KindAdoptTables     Kind = 15 // split: a CatalogBatch
	KindAdoptRows       Kind = 16 // split: ShippedBlocks
	KindAdoptTombstones Kind = 20 // split: a TombstoneBatch
	KindAge             Kind = 26 // set the time by which rows expire
	KindSetPipes        Kind = 29 // pipe source: record the outgoing pipes
	KindPin             Kind = 30 // pipe source: set or advance a retention pin
	KindMergeTables     Kind = 31 // pipe sink: merge the tables of a PipeBatch
	KindDeliver         Kind = 32 // pipe sink: store rows and a StreamCheckpoint
	KindAdoptDrops      Kind = 33 // split: catalog.DropRecord values
	KindNewSeries       Kind = 34 // pipe sink: start series without the local range tombstones
	KindDigest          Kind = 36 // every replica hashes a Slice
	KindMarkTables      Kind = 40 // select the candidates for KindExpireTables
	KindExpireTables    Kind = 41 // remove the candidates that were not written since
	KindAdoptHolds      Kind = 47 // split: ShippedHolds
	KindMergeUndoable   Kind = 49 // KindMergeTables that keeps deleted rows for UNDELETE
	KindRollup          Kind = 60 // rollup source: a RollupStep
	KindFence           Kind = 61 // rollup target: a Fence
)

// Kind implements Op.
func (CreateStable) Kind() Kind { return KindCreateStable }

// Kind implements Op.
func (CreateTable) Kind() Kind { return KindCreateTable }

// Kind implements Op.
func (CreateChild) Kind() Kind { return KindCreateChild }

// Kind implements Op.
func (SetTags) Kind() Kind { return KindSetTags }

// Kind implements Op.
func (SetTTL) Kind() Kind { return KindSetTTL }

// Kind implements Op.
func (Insert) Kind() Kind { return KindInsert }

// Kind implements Op.
func (Trash) Kind() Kind { return KindTrash }

// Kind implements Op.
func (Undrop) Kind() Kind { return KindUndrop }

// Kind implements Op.
func (Purge) Kind() Kind { return KindPurge }

// Kind implements Op.
func (Alter) Kind() Kind { return KindAlter }

// Kind implements Op.
func (Delete) Kind() Kind { return KindDelete }

// Kind implements Op.
func (SetKeep) Kind() Kind { return KindSetKeep }

// Kind implements Op.
func (Dated) Kind() Kind { return KindDated }

// Kind implements Op.
func (MergeStable) Kind() Kind { return KindMergeStable }

// Kind implements Op.
func (AlignStable) Kind() Kind { return KindAlignStable }

// Kind implements Op.
func (ExtendStables) Kind() Kind { return KindExtendStables }

// A barrier is a statement that must be alone in its log entry. Barriers are the statements about
// the trash, those that change the state of a split, a rollup or the outgoing pipes, Dated statements,
// KindDigest, and those that allocate a number of object ids that is not known in advance.

// Barrier reports whether statements of this kind are barriers.
func (k Kind) Barrier() bool {
	return k == KindTrash || k == KindUndrop || k == KindPurge || k == KindSeal || k == KindAdoptTables || k == KindExtendStables ||
		k == KindDated || k == KindSetPipes || k == KindPin || k == KindMergeTables || k == KindNewSeries || k == KindDigest ||
		k == KindAdoptHolds || k == KindMergeUndoable || k == KindRollup || k == KindFence
}

// IsBarrier reports whether an encoded statement is a barrier.
func IsBarrier(statement []byte) bool {
	return len(statement) > 0 && Kind(statement[0]&^hasID).Barrier()
}

// datable reports whether a Dated statement may wrap this kind.
func (k Kind) datable() bool {
	return k == KindCreateStable || k == KindAlter || k == KindTrash || k == KindUndrop || k == KindMergeStable || k == KindAlignStable ||
		k == KindExtendStables
}

// HasPipeData reports whether a statement may make a change that an outgoing pipe must ship.
func HasPipeData(kind Kind, body []byte) bool {
	switch kind {
	case KindSetPipes, KindPin, KindAge, KindSetKeep, KindSeal, KindPurge, KindNewSeries, KindDigest, KindMarkTables, KindExpireTables,
		KindEndDelete, KindAdoptHolds, KindRollup, KindFence:
		return false
	case KindDeliver:
		d := unpack.Checked(body)
		DecodeDeliveryHeader(&d)
		return len(d.Rest()) > 0
	}
	return true
}

// PositionCount returns how many positions a statement occupies within its entry. A position becomes
// the ID of a table that the statement creates; see catalog.ObjectID.
func PositionCount(kind Kind, body []byte) catalog.ObjectID {
	if kind == KindAdoptRows {
		return 1 + catalog.ObjectID(len(body)) // an upper bound on its number of blocks
	}
	if kind != KindInsert {
		return 1
	}
	d := unpack.Checked(body)
	return 1 + catalog.ObjectID(d.ListLen(3)) // one more for each table of the insert
}
