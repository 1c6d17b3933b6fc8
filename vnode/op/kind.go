package op

import (
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file numbers the kinds of statement, and classifies them. The numbers are stored in the log, so
// they must not change or be reused.

// Kind identifies the type of a statement in the log.
type Kind uint8

const (
	KindInsert       Kind = 1
	KindCreateStable Kind = 2
	KindCreateTable  Kind = 3
	KindCreateChild  Kind = 4
	KindSetTags      Kind = 9
	KindTrash        Kind = 11
	KindUndrop       Kind = 12
	KindPurge        Kind = 13
	// The next four are internal statements of a split; they have no Op type.
	KindSeal            Kind = 14
	KindAdoptTables     Kind = 15
	KindAdoptRows       Kind = 16
	KindAdoptTombstones Kind = 20
	KindAlter           Kind = 17
	KindDelete          Kind = 18
	KindAlignStable     Kind = 35
)

const (
	KindSetKeep Kind = 25
	KindAge     Kind = 26 // internal; it has no Op type
)

// The statements of pipes are described in docs/internals/format/pipe.md.
const (
	KindDated       Kind = 27
	KindMergeStable Kind = 28
	// These kinds are internal; they have no Op type.
	KindSetPipes    Kind = 29
	KindPin         Kind = 30
	KindMergeTables Kind = 31
	KindDeliver     Kind = 32
	KindAdoptDrops  Kind = 33
	KindNewSeries   Kind = 34
)

func (CreateStable) Kind() Kind { return KindCreateStable }

func (CreateTable) Kind() Kind { return KindCreateTable }

func (CreateChild) Kind() Kind { return KindCreateChild }

func (SetTags) Kind() Kind { return KindSetTags }

func (Insert) Kind() Kind { return KindInsert }

func (Trash) Kind() Kind { return KindTrash }

func (Undrop) Kind() Kind { return KindUndrop }

func (Purge) Kind() Kind { return KindPurge }

func (Alter) Kind() Kind { return KindAlter }

func (Delete) Kind() Kind { return KindDelete }

func (SetKeep) Kind() Kind { return KindSetKeep }

func (Dated) Kind() Kind { return KindDated }

func (MergeStable) Kind() Kind { return KindMergeStable }

func (AlignStable) Kind() Kind { return KindAlignStable }

// A barrier is a statement that must be alone in its log entry. Barriers are the statements about
// the trash, those that change the state of a split or of the outgoing pipes, Dated statements, and
// those that allocate a number of object ids that is not known in advance.

// Barrier reports whether statements of this kind are barriers.
func (k Kind) Barrier() bool {
	return k == KindTrash || k == KindUndrop || k == KindPurge || k == KindSeal || k == KindAdoptTables ||
		k == KindDated || k == KindSetPipes || k == KindPin || k == KindMergeTables || k == KindNewSeries
}

// IsBarrier reports whether an encoded statement is a barrier.
func IsBarrier(statement []byte) bool {
	return len(statement) > 0 && Kind(statement[0]&^hasID).Barrier()
}

func (k Kind) datable() bool {
	return k == KindCreateStable || k == KindAlter || k == KindTrash || k == KindUndrop || k == KindMergeStable || k == KindAlignStable
}

// HasPipeData reports whether a statement may have data for a pipe.
func HasPipeData(kind Kind, body []byte) bool {
	switch kind {
	case KindSetPipes, KindPin, KindAge, KindSetKeep, KindSeal, KindPurge, KindNewSeries:
		return false
	case KindDeliver:
		d := unpack.Checked(body)
		DecodeDeliveryHeader(&d)
		return len(d.Rest()) > 0
	}
	return true
}

// PositionCount returns the number of log positions that a statement occupies.
func PositionCount(kind Kind, body []byte) catalog.ObjectID {
	if kind == KindAdoptRows {
		return 1 + catalog.ObjectID(len(body)) // an upper bound on its number of blocks
	}
	if kind != KindInsert {
		return 1
	}
	d := unpack.Checked(body)
	return 1 + catalog.ObjectID(d.ListLen(3))
}
