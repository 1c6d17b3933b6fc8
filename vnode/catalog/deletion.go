package catalog

import (
	"cmp"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file defines the records that keep deleted rows on disk for UNDELETE. Only Apply writes them.
// Queries do not read them: a range tombstone is never taken back.
//
// A Deletion describes one DELETE, and belongs to the table or super table that the statement named.
// Each affected series has a Holds record, which defines what compaction may discard meanwhile.
//
// Invariant: every Hold has a Deletion, whose purge releases it. In the successor of a split this is true only
// after a complete pass, which replaces deletions and holds in separate entries.

// DeletionKey identifies a DELETE within a vgroup.
type DeletionKey struct {
	Owner ObjectID // the table or super table that the statement named
	ID    int64    // the time of the statement in Unix milliseconds, to within a second; the same in all vgroups
}

// Bytes returns the key of the Deletion's record.
func (k DeletionKey) Bytes() []byte {
	return binary.BigEndian.AppendUint64(ObjectKey(KeyDeletion, k.Owner), uint64(k.ID))
}

// MaxDeletionTextBytes bounds Deletion.Text.
const MaxDeletionTextBytes = 256

// Deletion is a DELETE in its grace period.
type Deletion struct {
	DeletionKey
	Until      int64         // the end of the grace period, in Unix milliseconds
	HLCTime    hlc.Timestamp // of its last log entry; unlike ID, it gives the order under a wrong clock
	Text       string        // the start of the statement
	Undone     bool          // UNDELETE has restored all its rows
	Incomplete bool          // some of its holds were released, or purged with their table
	Delivered  bool          `json:",omitzero"` // it came through a pipe; ID is rounded down to a second
}

const deletionVersion = 1

// Append appends the record.
func (x Deletion) Append(dst []byte) []byte {
	dst = append(dst, deletionVersion)
	dst = binary.AppendUvarint(dst, uint64(x.Owner))
	dst = AppendGrace(dst, Grace{Dropped: x.ID, Until: x.Until})
	dst = binary.AppendUvarint(dst, uint64(x.HLCTime))
	dst = unpack.AppendPrefixed(dst, x.Text)
	dst = unpack.AppendBool(dst, x.Undone)
	dst = unpack.AppendBool(dst, x.Incomplete)
	if x.Delivered {
		dst = append(dst, 1)
	}
	return dst
}

// ParseDeletion decodes the output of Deletion.Append.
func ParseDeletion(record []byte) (x Deletion, _ error) {
	d := unpack.Checked(record)
	d.Fail(unpack.CheckVersion("deletion record", d.Byte(), deletionVersion))
	x.Owner = ObjectID(d.Uvarint())
	grace := DecodeGrace(&d)
	x.ID, x.Until = grace.Dropped, grace.Until
	x.HLCTime = hlc.Timestamp(d.Uvarint())
	x.Text = d.PrefixedText()
	x.Undone = d.Byte() != 0
	x.Incomplete = d.Byte() != 0
	x.Delivered = len(d.Rest()) > 0 && d.Byte() != 0
	return x, d.End()
}

// FindDeletion returns the stored Deletion with a key.
func FindDeletion(records store.Records, key DeletionKey) (_ Deletion, ok bool) {
	x, err := ParseDeletion(records.Get(key.Bytes()))
	return x, err == nil
}

// DeletionsOf returns the deletions of a table or super table, or all of them if owner is zero.
func DeletionsOf(records store.Records, owner ObjectID) (list []Deletion) {
	prefix := []byte{KeyDeletion}
	if owner != 0 {
		prefix = ObjectKey(KeyDeletion, owner)
	}
	_ = records.Walk(prefix, func(_, record []byte) error { // apply.Load has checked all records
		x, err := ParseDeletion(record)
		list = append(list, x)
		return err
	})
	return list
}

// A Hold is a range tombstone whose rows must stay on disk.
type Hold struct {
	ID    int64 // of its Deletion
	Super bool  // the Deletion belongs to the table's super table
	block.Range
	UpTo block.Version // block.Absent if a split could not copy the rows
}

// Deletion returns the key of the Deletion for a hold on t.
func (h Hold) Deletion(t *Table) DeletionKey {
	if h.Super {
		return DeletionKey{t.StableID(), h.ID}
	}
	return DeletionKey{t.ID, h.ID}
}

// Tombstone returns the range tombstone of h.
func (h Hold) Tombstone() RangeTombstone { return RangeTombstone{Range: h.Range, UpTo: h.UpTo} }

// Holds divides the range tombstones of a series in two. It is stored only while Held is not empty.
type Holds struct {
	Held  []Hold          // oldest first; they may overlap
	Final RangeTombstones // compaction discards what these cover, even if a hold covers it too
}

// Append appends the record.
func (h Holds) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, deletionVersion), uint64(len(h.Held)))
	for _, x := range h.Held {
		dst = x.append(dst)
	}
	return h.Final.Append(dst)
}

// append appends h as an element of a record. splice.go depends on the layout.
func (h Hold) append(dst []byte) []byte {
	dst = binary.AppendVarint(dst, h.ID)
	dst = unpack.AppendBool(dst, h.Super)
	dst = binary.AppendVarint(dst, h.From)
	dst = binary.AppendVarint(dst, h.To)
	return block.AppendVersion(dst, h.UpTo)
}

// ParseHolds decodes the output of Holds.Append.
func ParseHolds(record []byte) (h Holds, err error) {
	d := unpack.Checked(record)
	d.Fail(unpack.CheckVersion("hold record", d.Byte(), deletionVersion))
	for range d.ListLen(6) {
		x := Hold{ID: d.Varint(), Super: d.Byte() != 0}
		x.Range = block.Range{From: d.Varint(), To: d.Varint()}
		x.UpTo = block.DecodeVersion(&d)
		if x.From >= x.To {
			d.Invalid("empty hold")
		}
		h.Held = append(h.Held, x)
	}
	h.Final, err = ParseRangeTombstones(d.Next(len(d.Rest())))
	return h, cmp.Or(d.End(), err)
}

// HoldsOf returns the holds and the final tombstones of a series. The caller owns the result.
func HoldsOf(records store.Records, of store.Series) Holds {
	record := records.Get(ObjectKey(KeyHolds, ObjectID(of)))
	if record == nil {
		return Holds{Final: RangeTombstonesOf(records, of)}
	}
	h, _ := ParseHolds(record) // apply.Load has checked all records
	return h
}

// HasTombstones reports whether HoldsOf may return anything for some series.
func HasTombstones(records store.Records) bool {
	return HasRecords(records, KeyHolds) || HasRecords(records, KeyRangeTombstones)
}

// Around returns the tombstones of one DELETE on t, and those whose rows stay deleted when it is undone:
// the final ones, and those of earlier statements. lost reports that some of its rows may be gone.
func (h Holds) Around(t *Table, key DeletionKey) (own, others RangeTombstones, lost bool) {
	others = h.Final
	super := key.Owner != t.ID // a frozen table does not know its super table
	for _, x := range h.Held {
		if x.ID == key.ID && x.Super == super {
			own = own.With(x.Tombstone())
			lost = lost || !x.UpTo.NewerThan(h.Final.Overlapping(x.From, x.To-1).Newest())
		} else if len(own) == 0 {
			others = others.With(x.Tombstone())
		}
	}
	return own, others, lost
}
