package op

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// EndDelete purges a catalog.Deletion, or marks it as undone. It is idempotent.
type EndDelete struct {
	catalog.DeletionKey
	HLCTime hlc.Timestamp // the statement has no effect if the DELETE has continued after this time
	Undone  bool
	// A purge first releases the holds of Tables, in batches. Without Tables it removes the Deletion.
	Tables []catalog.ObjectID
}

// Kind implements Op.
func (EndDelete) Kind() Kind { return KindEndDelete }

func (op EndDelete) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(op.Owner))
	dst = binary.AppendVarint(dst, op.ID)
	dst = binary.AppendUvarint(dst, uint64(op.HLCTime))
	dst = unpack.AppendBool(dst, op.Undone)
	for _, table := range op.Tables {
		dst = binary.AppendUvarint(dst, uint64(table))
	}
	return dst
}

func decodeEndDelete(d *unpack.Reader) (op EndDelete) {
	op.Owner = catalog.ObjectID(d.Uvarint())
	op.ID = d.Varint()
	op.HLCTime = hlc.Timestamp(d.Uvarint())
	op.Undone = d.Byte() != 0
	for len(d.Rest()) > 0 {
		op.Tables = append(op.Tables, catalog.ObjectID(d.Uvarint()))
	}
	return op
}

// ShippedHolds is one element of a KindAdoptHolds statement. If Object is set, it replaces the holds of
// that table or super table, and removes its deletions. Otherwise it adds Deletion.
type ShippedHolds struct {
	Object   catalog.ObjectID // the id in the successor
	Holds    catalog.Holds
	Deletion catalog.Deletion
}

// Append appends the element.
func (s ShippedHolds) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(s.Object))
	if s.Object == 0 {
		return unpack.AppendPrefixed(dst, s.Deletion.Append(nil))
	}
	return unpack.AppendPrefixed(dst, s.Holds.Append(nil))
}

// DecodeHoldBatch reads the body of a KindAdoptHolds statement.
func DecodeHoldBatch(d *unpack.Reader) (t FencingToken, list []ShippedHolds) {
	for t = DecodeFencingToken(d); len(d.Rest()) > 0; {
		var err error
		s := ShippedHolds{Object: catalog.ObjectID(d.Uvarint())}
		if s.Object == 0 {
			s.Deletion, err = catalog.ParseDeletion(d.Prefixed())
		} else {
			s.Holds, err = catalog.ParseHolds(d.Prefixed())
		}
		d.Fail(err)
		list = append(list, s)
	}
	return t, list
}
