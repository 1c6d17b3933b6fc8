package catalog

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A name can be dropped and reused, so it may refer to several tables over time. Clusters must
// agree on which table a DROP refers to, although their statements have no common order.
//
// Each table has an incarnation, and each name has a TableTombstone. Both only grow when two
// clusters merge them, so the result does not depend on the order of deliveries. A table is visible
// unless the tombstone of its name covers its incarnation. UNDROP does not remove the tombstone. It
// gives the table a new incarnation of the same generation, and every cluster that receives it
// restores its own copy of that generation.
//
//	time 10  A creates t   incarnation {generation 0, since 10}, shipped to B
//	time 20  A drops t     tombstone {of 10, at 20} covers it
//	time 30  A creates t   incarnation {generation 20, since 30}
//	time 40  B drops t     tombstone {of 10, at 40} does not cover A's new table
//
// Only shared drops are recorded: those made while the database had an outgoing pipe, and those
// that a pipe delivered. Other drops are local. See apply.PipeState.
//
// The tombstones are stored as drop records (drop_record.go). The types here are immutable values.

// Incarnation identifies a table, column or tag from its CREATE, ADD, RENAME or
// UNDROP until the next DROP or RENAME.
type Incarnation struct {
	// Generation is the time of the last shared drop of the name that the creating cluster had
	// recorded, or zero. Tables that two clusters create concurrently are one table.
	Generation hlc.Timestamp
	Since      hlc.Timestamp // when it got the name; always after generation
	Undropped  bool          // it got the name from UNDROP
	// Span is zero unless tables of different generations were merged. generation is then
	// the newest of them, and generation-span the oldest.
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

// After returns the incarnation of a table in the trash after an UNDROP. If undrop revives i,
// the two are merged. Otherwise the drop was local, and the table returns as a new one.
func (i Incarnation) After(undrop Incarnation) Incarnation {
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

// TableTombstone summarises all shared drops of a name. The zero value covers nothing. After concurrent
// drops, Of and At may come from different drops; see Limits in docs/internals/pipes.md.
type TableTombstone struct {
	Of hlc.Timestamp // Incarnation.Since of the dropped table
	At hlc.Timestamp // when it was dropped
	// Undrop is the incarnation of the last UNDROP of a child or a super table, or zero. The record
	// has to carry it, because neither is shipped once the super table is in the trash again.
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
func (t TableTombstone) Newest() hlc.Timestamp { return max(t.At, t.Undrop.Since) }

// Covers reports whether the drop hides a table. It spares a table that got its name
// after the drop. It also spares one whose creator had already dropped the same table:
// if both clusters run DROP and CREATE, neither DROP hides the other's new table.
func (t TableTombstone) Covers(i Incarnation) bool {
	return t.WithUndrop(i).Since < t.At && i.Generation < t.Of
}

// Admits reports whether to accept a remote table with the incarnation in. own is the local
// table's incarnation, or zero. A covered table is still accepted if this cluster has undropped
// it: with a one-way pipe, the source never receives the DROP or the UNDROP.
func (t TableTombstone) Admits(in, own Incarnation) bool {
	return !t.Covers(in) || own.Revives(in) && !t.Covers(own)
}

// Merge combines two tombstones of a name. It keeps the latest times and the latest UNDROP.
func (t TableTombstone) Merge(o TableTombstone) TableTombstone {
	if cmp.Or(cmp.Compare(o.Undrop.Since, t.Undrop.Since), cmp.Compare(o.Undrop.Generation, t.Undrop.Generation), cmp.Compare(o.Undrop.Span, t.Undrop.Span)) > 0 {
		t.Undrop = o.Undrop
	}
	return TableTombstone{max(t.Of, o.Of), max(t.At, o.At), t.Undrop}
}

// Next returns the incarnation of a table that is created after the drop.
func (t TableTombstone) Next(now hlc.Timestamp) Incarnation {
	return Incarnation{Generation: t.At, Since: max(now, t.Newest()+1)}
}

// undropMarker prefixes an encoded TableTombstone that includes an UNDROP. It would decode as of=0
// and at=1, which is invalid, so it is unambiguous.
var undropMarker = []byte{0, 1}

// Append appends the encoding of the tombstone, which DecodeTableTombstone reads.
func (t TableTombstone) Append(dst []byte) []byte {
	if t.Undrop != (Incarnation{}) {
		dst = t.Undrop.Append(append(dst, undropMarker...))
	}
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(t.Of)), uint64(t.At))
}

// DecodeTableTombstone reads the output of TableTombstone.Append.
func DecodeTableTombstone(d *unpack.Reader) (l TableTombstone) {
	if rest, ok := bytes.CutPrefix(d.Rest(), undropMarker); ok {
		d.SkipTo(rest)
		l.Undrop = DecodeIncarnation(d)
	}
	l.Of, l.At = hlc.Timestamp(d.Uvarint()), hlc.Timestamp(d.Uvarint())
	if l.Of > l.At || l.Of == 0 && l.At != 0 || l.Undrop.Generation > l.Undrop.Since {
		d.Invalid("invalid timestamps in a table tombstone")
	}
	return l
}
