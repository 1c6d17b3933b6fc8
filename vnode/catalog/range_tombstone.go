package catalog

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file defines range tombstones, which record DELETEs. Each series, the store's unit of rows
// (series.go), has one record with its list of tombstones, which only Apply writes. Readers hide the
// covered values, and compaction discards them. No method here modifies its list.
//
// A tombstone has two bounds: Range is about the timestamps of rows, and UpTo about their version, the
// time and cluster of the write. Deleting Monday's rows on Friday gives Range Monday and UpTo Friday,
// so a row for Monday that is written on Saturday is visible.

// RangeTombstone records a DELETE. It hides the values of a series in a time range whose version is
// UpTo or older, whenever they arrive. It hides a whole row if all writes to the row are that old.
type RangeTombstone struct {
	block.Range
	UpTo  block.Version
	Index id.Index // of the log entry, or of the release of a Hold; later files have only held values of it
	// NoStart is op.Delete.NoStart. From cannot tell that: pipes raise it, and later tombstones divide this one.
	NoStart bool
}

// RangeTombstones holds the tombstones of one series. They are sorted by time and do not overlap.
type RangeTombstones []RangeTombstone

const (
	rangeTombstonesVersion = 1
	noStartVersion         = 2 // adds NoStart
)

// hasNoStart reports whether any tombstone in the list has NoStart.
func (list RangeTombstones) hasNoStart() bool {
	return slices.ContainsFunc(list, func(e RangeTombstone) bool { return e.NoStart })
}

// Append appends the record of the list.
func (list RangeTombstones) Append(dst []byte) []byte {
	version := byte(rangeTombstonesVersion)
	if list.hasNoStart() {
		version = noStartVersion
	}
	dst = append(dst, version)
	for _, e := range list {
		dst = e.append(dst, version)
	}
	return dst
}

// append appends e as an element of a record with the given version. splice.go depends on the layout.
func (e RangeTombstone) append(dst []byte, version byte) []byte {
	dst = binary.AppendVarint(binary.AppendVarint(dst, e.From), e.To)
	dst = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(e.UpTo.HLCTime)), uint64(e.UpTo.Origin))
	dst = binary.AppendUvarint(dst, uint64(e.Index))
	if version == noStartVersion {
		dst = unpack.AppendBool(dst, e.NoStart)
	}
	return dst
}

// ParseRangeTombstones decodes the output of RangeTombstones.Append, and checks the order. Empty input
// is an empty list.
func ParseRangeTombstones(src []byte) (RangeTombstones, error) {
	return parseOverlapping(src, math.MinInt64, math.MaxInt64)
}

// parseOverlapping is like ParseRangeTombstones followed by Overlapping. Unless the range is all time,
// src must be valid: it checks neither what precedes first nor what follows last.
func parseOverlapping(src []byte, first, last int64) (list RangeTombstones, err error) {
	if len(src) == 0 {
		return nil, nil
	}
	d := unpack.Checked(src)
	version := d.Byte()
	if version != rangeTombstonesVersion {
		d.Fail(unpack.CheckVersion("range tombstone record", version, noStartVersion))
	}
	if first == math.MinInt64 && last == math.MaxInt64 {
		const usualBytes = 28 // of one tombstone
		list = slices.Grow(list, len(src)/usualBytes)
	} else if version == rangeTombstonesVersion {
		d = unpack.Checked(skipEnded(d.Rest(), first))
	}

	for previousEnd := int64(math.MinInt64); len(d.Rest()) > 0; {
		e := RangeTombstone{Range: block.Range{From: d.Varint(), To: d.Varint()}}
		e.UpTo = block.Version{HLCTime: hlc.Timestamp(d.BigUint64()), Origin: id.Cluster(d.BigUint64())}
		e.Index = id.Index(d.Uvarint())
		if version == noStartVersion {
			e.NoStart = d.Byte() != 0
		}
		if e.From >= e.To || e.From < previousEnd {
			d.Invalid("range tombstones out of order")
		}
		previousEnd = e.To

		if e.From > last {
			return list, d.Err()
		}
		if e.To > first {
			list = append(list, e)
		}
	}
	return list, d.End()
}

// RangeTombstonesOf returns the stored range tombstones of a series. The caller owns the result.
func RangeTombstonesOf(records store.Records, of store.Series) RangeTombstones {
	return OverlappingTombstonesOf(records, of, math.MinInt64, math.MaxInt64)
}

// OverlappingTombstonesOf is like RangeTombstonesOf, but returns only those that overlap the timestamps [first, last].
func OverlappingTombstonesOf(records store.Records, of store.Series, first, last int64) RangeTombstones {
	list, _ := parseOverlapping(records.Get(ObjectKey(KeyRangeTombstones, ObjectID(of))), first, last) // apply.Load has checked it
	return list
}

// Overlapping returns the tombstones that overlap the timestamps [first, last].
func (list RangeTombstones) Overlapping(first, last int64) RangeTombstones {
	if len(list) == 0 {
		return nil
	}
	list = list[sort.Search(len(list), func(i int) bool { return list[i].To > first }):]
	return list[:sort.Search(len(list), func(i int) bool { return list[i].From > last })]
}

// Newest returns the largest version that any tombstone in the list covers.
func (list RangeTombstones) Newest() (newest block.Version) {
	for _, e := range list {
		newest = newest.Max(e.UpTo)
	}
	return newest
}

// MayCover reports whether the tombstones may cover a value of b. They must all overlap b.
func (list RangeTombstones) MayCover(b *store.Block) bool {
	return slices.ContainsFunc(list, func(e RangeTombstone) bool { return e.UpTo.HLCTime >= b.MinHLCTime })
}

// FullyCover reports whether a single tombstone covers all of b. The tombstones must all overlap b.
func (list RangeTombstones) FullyCover(b *store.Block) bool {
	return len(list) == 1 && list[0].From <= b.First && b.Last < list[0].To && !block.VersionOf(b).NewerThan(list[0].UpTo)
}

// With returns a new list that includes e. Where two tombstones overlap, the newer version wins.
func (list RangeTombstones) With(e RangeTombstone) (next RangeTombstones) {
	add := func(x RangeTombstone, from, to int64) {
		x.From, x.To = max(x.From, from), min(x.To, to)
		if x.From < x.To {
			next = append(next, x)
		}
	}
	done := e.From // the part of e before this timestamp is handled
	for _, old := range list {
		if e.UpTo.NewerThan(old.UpTo) {
			add(old, old.From, e.From)
			add(old, e.To, old.To)
		} else {
			add(e, done, old.From)
			next, done = append(next, old), max(done, old.To)
		}
	}
	add(e, done, e.To)
	slices.SortFunc(next, func(a, b RangeTombstone) int { return cmp.Compare(a.From, b.From) })
	return next
}

// Union returns the tombstones of both lists. The result may share memory with either.
func (list RangeTombstones) Union(other RangeTombstones) RangeTombstones {
	if len(list) == 0 {
		return other
	}
	for _, e := range other {
		list = list.With(e)
	}
	return list
}

// Lacks reports whether e would hide a value that the list does not. It ignores rows before the
// timestamp oldest.
func (list RangeTombstones) Lacks(e RangeTombstone, oldest int64) bool {
	from := max(e.From, oldest)
	for _, own := range list.Overlapping(from, e.To-1) {
		if own.From > from || e.UpTo.NewerThan(own.UpTo) {
			break
		}
		from = own.To
	}
	return from < e.To
}

// ForSeries returns the tombstones of expired rows (Expiry.Tombstones) that apply to a series: those
// logged after the series was created. The ID of a series is the log position of its creation.
func (expired RangeTombstones) ForSeries(series store.Series) RangeTombstones {
	return slices.DeleteFunc(slices.Clone(expired), func(e RangeTombstone) bool { return e.Index <= dedup.Position(series).Index() })
}

// AppendUncovered appends the parts of the damaged range g that still need repair. It omits the parts
// where a range tombstone covers every value that may be lost.
func (list RangeTombstones) AppendUncovered(left []store.DamagedRange, g store.DamagedRange) []store.DamagedRange {
	for _, e := range list.Overlapping(g.From, g.To-1) {
		if e.UpTo.HLCTime <= g.HLCTime { // with equal HLC timestamps, a lost value may be newer than the tombstone
			continue
		}
		if before := g; g.From < e.From {
			before.To = e.From
			left = append(left, before)
		}
		g.From = e.To
	}
	if g.From < g.To {
		left = append(left, g)
	}
	return left
}
