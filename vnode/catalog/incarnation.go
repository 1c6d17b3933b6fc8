package catalog

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file decides which table a DROP from another cluster applies to. The name is not enough,
// because names can be reused. Suppose that clusters A and B replicate table t to each other, and the
// link fails after time 10:
//
//	time 10  both have t    Incarnation{Since: 10, Generation: 0}
//	time 20  A drops t      TableTombstone{TableSince: 10, DroppedAt: 20}
//	time 30  A creates t    Incarnation{Since: 30, Generation: 20}
//	time 40  B drops t      TableTombstone{TableSince: 10, DroppedAt: 40}
//
// B's DROP is the latest statement, but it must not remove A's new table. Each table therefore has an
// Incarnation: when it got its name, and which DROP it followed. Each DROP leaves a TableTombstone:
// which table it dropped, and when. TableTombstone.Covers compares the two. Here it spares A's new
// table, whose Generation shows that A had already dropped the table of time 10.
//
// UNDROP leaves the tombstone in place, and gives the table a Since after the DROP. Generation stays
// the same, so the other clusters can find their own copy in the trash and restore it.
//
// Both types are immutable values. Invariant: their Merge methods give the same result in any order,
// so clusters that have received the same changes agree.

// Incarnation identifies a table, column or tag from its CREATE, ADD, RENAME or
// UNDROP until the next DROP or RENAME.
type Incarnation struct {
	// Generation is the time of the last replicated drop of the name that the creating cluster had
	// recorded, or zero. Tables that two clusters create concurrently are one table.
	Generation hlc.Timestamp
	Since      hlc.Timestamp // when it got the name; always after Generation
	Undropped  bool          // it got the name from UNDROP
	// Span is zero unless tables of different generations were merged. Generation is then the newest
	// of them, and Generation-Span the oldest: 20 and 50 merge into Generation 50, Span 30. An UNDROP
	// of either table can then restore the merged one.
	Span hlc.Timestamp
}

func (i Incarnation) oldestGeneration() hlc.Timestamp { return i.Generation - i.Span }

// Merge returns the incarnation of a table that two clusters have as i and o. It has the later Since,
// and spans the generations of both.
func (i Incarnation) Merge(o Incarnation) Incarnation {
	if o.Since > i.Since || o.Since == i.Since && o.Undropped {
		i.Since, i.Undropped = o.Since, o.Undropped
	}
	oldest := min(i.oldestGeneration(), o.oldestGeneration())
	i.Generation = max(i.Generation, o.Generation)
	i.Span = i.Generation - oldest
	return i
}

// Revives reports whether i comes from an UNDROP of the table that had the incarnation old.
// Either may be the result of a merge that the cluster of the other has not received.
func (i Incarnation) Revives(old Incarnation) bool {
	return i.Undropped && (old.includes(i.Generation) || old.includes(i.oldestGeneration()))
}

// AfterUndrop returns the new incarnation of a table that is in the trash as i, and that an UNDROP restores
// as undrop. If undrop revives i, the two are merged. Otherwise the drop was not replicated, and the
// table returns as a new one.
func (i Incarnation) AfterUndrop(undrop Incarnation) Incarnation {
	if undrop.Revives(i) {
		return i.Merge(undrop)
	}
	return undrop
}

// includes reports whether generation is the oldest or the newest of those that were merged into i.
func (i Incarnation) includes(generation hlc.Timestamp) bool {
	return generation == i.Generation || generation == i.oldestGeneration()
}

// The flags in the encoding of an incarnation.
const (
	flagUndropped = 1 << iota
	flagSpan      // the span follows
)

// Append appends the encoding of i, which DecodeIncarnation reads.
func (i Incarnation) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(i.Generation)), uint64(i.Since))
	var flags byte
	if i.Undropped {
		flags = flagUndropped
	}
	if i.Span == 0 {
		return append(dst, flags)
	}
	return binary.AppendUvarint(append(dst, flags|flagSpan), uint64(i.Span))
}

// DecodeIncarnation reads the output of Incarnation.Append.
func DecodeIncarnation(d *unpack.Reader) Incarnation {
	i := Incarnation{Generation: hlc.Timestamp(d.Uvarint()), Since: hlc.Timestamp(d.Uvarint())}
	flags := d.Byte()
	i.Undropped = flags&flagUndropped != 0
	if flags&flagSpan != 0 {
		i.Span = hlc.Timestamp(d.Uvarint())
	}
	if i.Span > i.Generation {
		d.Invalid("invalid table generations")
	}
	return i
}

// TableTombstone summarises all replicated drops of a name. The zero value covers nothing. After concurrent
// drops, TableSince and DroppedAt may come from different drops; see Limits in docs/internals/pipes.md.
type TableTombstone struct {
	TableSince hlc.Timestamp // Incarnation.Since of the dropped table
	DroppedAt  hlc.Timestamp // when it was dropped
	// Undrop is the incarnation from the last UNDROP of a child or a super table, or zero. If the
	// super table is dropped again, neither is replicated any more, so only the tombstone can tell
	// other clusters of that UNDROP.
	Undrop Incarnation
}

// WithUndrop returns the incarnation of a table, updated by the last UNDROP of its generation.
func (t TableTombstone) WithUndrop(i Incarnation) Incarnation {
	if t.Undrop.Revives(i) {
		return i.Merge(t.Undrop)
	}
	return i
}

// Newest returns the time of the last DROP or UNDROP.
func (t TableTombstone) Newest() hlc.Timestamp { return max(t.DroppedAt, t.Undrop.Since) }

// Covers reports whether the drop applies to the table with incarnation i. Both of these must hold:
//
//   - Since < t.DroppedAt: the table got its name, by CREATE or UNDROP, before the drop.
//   - Generation < t.TableSince: the cluster that created it had not already dropped the same table.
func (t TableTombstone) Covers(i Incarnation) bool {
	return t.WithUndrop(i).Since < t.DroppedAt && i.Generation < t.TableSince
}

// Admits reports whether to accept another cluster's table with the incarnation remote. local is
// that of the table here, or zero. A covered table is still accepted if this cluster has undropped
// it: with a one-way pipe, the source never receives the DROP or the UNDROP.
func (t TableTombstone) Admits(remote, local Incarnation) bool {
	return !t.Covers(remote) || local.Revives(remote) && !t.Covers(local)
}

// Merge combines two tombstones of a name. It keeps the latest times and the latest UNDROP.
func (t TableTombstone) Merge(o TableTombstone) TableTombstone {
	order := cmp.Or(
		cmp.Compare(o.Undrop.Since, t.Undrop.Since),
		cmp.Compare(o.Undrop.Generation, t.Undrop.Generation),
		cmp.Compare(o.Undrop.Span, t.Undrop.Span),
	)
	if order > 0 {
		t.Undrop = o.Undrop
	}
	return TableTombstone{max(t.TableSince, o.TableSince), max(t.DroppedAt, o.DroppedAt), t.Undrop}
}

// Next returns the incarnation of a table that is created after the drop.
func (t TableTombstone) Next(now hlc.Timestamp) Incarnation {
	return Incarnation{Generation: t.DroppedAt, Since: max(now, t.Newest()+1)}
}

// undropMarker prefixes an encoded TableTombstone that includes an UNDROP. It would decode as
// TableSince 0 and DroppedAt 1, which is invalid, so it is unambiguous.
var undropMarker = []byte{0, 1}

// Append appends the encoding of the tombstone, which DecodeTableTombstone reads.
func (t TableTombstone) Append(dst []byte) []byte {
	if t.Undrop != (Incarnation{}) {
		dst = t.Undrop.Append(append(dst, undropMarker...))
	}
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(t.TableSince)), uint64(t.DroppedAt))
}

// DecodeTableTombstone reads the output of TableTombstone.Append.
func DecodeTableTombstone(d *unpack.Reader) (t TableTombstone) {
	if rest, ok := bytes.CutPrefix(d.Rest(), undropMarker); ok {
		d.SkipTo(rest)
		t.Undrop = DecodeIncarnation(d)
	}
	t.TableSince, t.DroppedAt = hlc.Timestamp(d.Uvarint()), hlc.Timestamp(d.Uvarint())
	if t.TableSince > t.DroppedAt || t.TableSince == 0 && t.DroppedAt != 0 || t.Undrop.Generation > t.Undrop.Since {
		d.Invalid("invalid timestamps in a table tombstone")
	}
	return t
}
