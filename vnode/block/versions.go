package block

import (
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file defines the versions of rows and values, and their encoding. A cell is the value of one
// column in one row. A cell is older than its row if a later write omitted that column, and is never
// newer. A RowVersions belongs to the goroutine that owns its rows.

// Version identifies the write that a value comes from. If two values have the same table,
// timestamp and column, the larger version wins. So a row does not depend on the order in which
// its writes arrive or are merged.
type Version struct {
	HLCTime hlc.Timestamp
	Origin  id.Cluster
}

// Absent is the version of a value that was never written. It reads as NULL, and hides nothing.
var Absent Version

// Oldest is the version of a value whose write time is unknown. It loses to every write.
var Oldest = Version{HLCTime: 1, Origin: 1}

// NewerThan reports whether v wins over o. The origin breaks a tie between HLC timestamps.
func (v Version) NewerThan(o Version) bool {
	return v.HLCTime > o.HLCTime || v.HLCTime == o.HLCTime && v.Origin > o.Origin
}

// Max returns the newer version.
func (v Version) Max(o Version) Version {
	if o.NewerThan(v) {
		return o
	}
	return v
}

// VersionOf returns the newest version in a block. It applies to every row, unless the block
// stores a version for each row.
func VersionOf(b *store.Block) Version { return Version{b.HLCTime, b.Origin} }

// RowVersions holds the versions of a batch of rows. A row has the version of its newest write.
//
// Versions are stored only in as much detail as needed: one for the batch (All), one for each row
// (hlcTimes and origins), or also one for each value of a column (Cells).
//
// For example, a write at version 10 sets columns 0 and 1 in two rows. A write at version 20 then
// sets only column 0 of the second row:
//
//	hlcTimes  10 20
//	Cells[0]  empty   each value has the version of its row
//	Cells[1]  10 10   the second value is older than its row
type RowVersions struct {
	All      Version // the version of every row, if hlcTimes is empty
	hlcTimes []int64 // Version.HLCTime of each row, as int64 for the integer codecs
	origins  []int64 // Version.Origin of each row
	// Cells[j] holds the version of each value of column j. It is empty or missing if every
	// value of the column has the version of its row.
	Cells [][]Version
}

// Reset removes all rows. It keeps the memory and rv.All.
func (rv *RowVersions) Reset() {
	rv.hlcTimes, rv.origins, rv.Cells = rv.hlcTimes[:0], rv.origins[:0], rv.Cells[:0]
}

// Size returns the bytes that the slices of rv occupy.
func (rv *RowVersions) Size() int64 {
	bytes := alloc.Size[int64](cap(rv.hlcTimes)+cap(rv.origins)) + alloc.Size[[]Version](cap(rv.Cells))
	for _, cells := range rv.Cells {
		bytes += alloc.Size[Version](cap(cells))
	}
	return bytes
}

// At returns the version of a row.
func (rv *RowVersions) At(row int) Version {
	if len(rv.hlcTimes) == 0 {
		return rv.All
	}
	return Version{HLCTime: hlc.Timestamp(rv.hlcTimes[row]), Origin: id.Cluster(rv.origins[row])}
}

// Lists returns the two parts of the versions of rows [lo, hi), in new slices.
func (rv *RowVersions) Lists(lo, hi int) ([]hlc.Timestamp, []id.Cluster) {
	hlcTimes, origins := make([]hlc.Timestamp, hi-lo), make([]id.Cluster, hi-lo)
	for i := range hlcTimes {
		v := rv.At(lo + i)
		hlcTimes[i], origins[i] = v.HLCTime, v.Origin
	}
	return hlcTimes, origins
}

// Column returns Cells[j], or nil if it is missing.
func (rv *RowVersions) Column(j int) []Version {
	if j < len(rv.Cells) {
		return rv.Cells[j]
	}
	return nil
}

// SetColumn makes cells the versions of the values of column j. It does not copy them.
func (rv *RowVersions) SetColumn(j int, cells []Version) {
	rv.EnsureCells(j, 0)
	rv.Cells[j] = cells
}

// Cell returns the version of a value.
func (rv *RowVersions) Cell(j, row int) Version {
	if cells := rv.Column(j); len(cells) > 0 {
		return cells[row]
	}
	return rv.At(row)
}

// Complete reports whether a row was last written as a whole.
func (rv *RowVersions) Complete(row int) bool {
	for _, cells := range rv.Cells {
		if len(cells) > 0 && cells[row] != rv.At(row) {
			return false
		}
	}
	return true
}

// EnsureCells extends Cells[j] to the given number of rows and returns it. Each new element gets the
// version of its row.
func (rv *RowVersions) EnsureCells(j, rows int) []Version {
	for len(rv.Cells) <= j {
		rv.Cells = slices.Grow(rv.Cells, 1)[:len(rv.Cells)+1]
		rv.Cells[len(rv.Cells)-1] = rv.Cells[len(rv.Cells)-1][:0] // reuse its memory
	}
	rv.Cells[j] = slices.Grow(rv.Cells[j], max(rows-len(rv.Cells[j]), 0))
	for row := len(rv.Cells[j]); row < rows; row++ {
		rv.Cells[j] = append(rv.Cells[j], rv.At(row))
	}
	return rv.Cells[j]
}

// Add appends a row that was written as a whole.
func (rv *RowVersions) Add(v Version) {
	rv.hlcTimes, rv.origins = append(rv.hlcTimes, int64(v.HLCTime)), append(rv.origins, int64(v.Origin))
	for j, cells := range rv.Cells {
		if len(cells) > 0 {
			rv.Cells[j] = append(cells, v)
		}
	}
}

// Append appends rows [lo, hi) of src.
func (rv *RowVersions) Append(src *RowVersions, lo, hi int) {
	at := len(rv.hlcTimes)
	if len(src.hlcTimes) > 0 && len(rv.Cells) == 0 {
		rv.hlcTimes, rv.origins = append(rv.hlcTimes, src.hlcTimes[lo:hi]...), append(rv.origins, src.origins[lo:hi]...)
	} else {
		for row := lo; row < hi; row++ {
			rv.Add(src.At(row))
		}
	}
	for j, cells := range src.Cells {
		if len(cells) > 0 {
			copy(rv.EnsureCells(j, len(rv.hlcTimes))[at:], cells[lo:hi])
		}
	}
}

// Slice returns the versions of rows [lo, hi) in their most compact form. part.All is the newest
// of them, and oldest is a lower bound of the values' HLC timestamps.
func (rv *RowVersions) Slice(lo, hi int) (part RowVersions, oldest hlc.Timestamp) {
	newest, differ := rv.At(lo), false
	oldest = newest.HLCTime
	for row := lo + 1; row < hi; row++ {
		if v := rv.At(row); v != newest {
			newest, oldest, differ = newest.Max(v), min(oldest, v.HLCTime), true
		}
	}

	part.All = newest
	if differ { // keep a version for each row
		part.hlcTimes, part.origins = rv.hlcTimes[lo:hi], rv.origins[lo:hi]
	}

	// Keep the versions of a column only if some value differs from its row.
	for j, cells := range rv.Cells {
		for row := lo; row < min(hi, len(cells)); row++ {
			if cells[row] == rv.At(row) {
				continue
			}
			if part.Cells == nil {
				part.Cells = make([][]Version, len(rv.Cells))
			}
			part.Cells[j] = cells[lo:hi]
			if cells[row] != Absent {
				oldest = min(oldest, cells[row].HLCTime)
			}
		}
	}
	return part, oldest
}

// appendCellVersions encodes the version of each value of column j relative to that of its row. It splits
// HLC timestamps at HLCShift into a clock part and a counter, and writes three packed lists:
//
//	ages     0 if the value is absent; otherwise 1 + the row's clock part - the value's
//	counters the XOR of the two counters
//	origins  the XOR of the two origins
//
// A value with the version of its row becomes 1, 0, 0, which packs into almost no space.
func (e *Encoder) appendCellVersions(dst []byte, s *RowVersions, j int) []byte {
	cells := s.Column(j)
	e.ints = Resize(e.ints, 3*len(cells))
	clear(e.ints)
	ages, counters, origins := thirds(e.ints)
	for row, v := range cells {
		if rowVersion := s.At(row); v != Absent {
			ages[row] = 1 + int64(rowVersion.HLCTime>>HLCShift-v.HLCTime>>HLCShift)
			counters[row] = int64((v.HLCTime ^ rowVersion.HLCTime) & (1<<HLCShift - 1))
			origins[row] = int64(v.Origin ^ rowVersion.Origin)
		}
	}
	return e.appendInts(e.appendInts(e.appendInts(dst, ages), counters), origins)
}

// decodeCellVersions decodes the output of appendCellVersions in place: the slice holds the versions of the rows on
// entry, and those of the values on return.
func (dec *Decoder) decodeCellVersions(d *unpack.Reader, cells []Version) {
	dec.ints = Resize(dec.ints, 3*len(cells))
	ages, counters, origins := thirds(dec.ints)
	dec.decodeInts(d, ages)
	dec.decodeInts(d, counters)
	dec.decodeInts(d, origins)
	for row, rowVersion := range cells {
		cells[row] = Absent
		if ages[row] != 0 {
			hlcTime := rowVersion.HLCTime - hlc.Timestamp(ages[row]-1)<<HLCShift
			cells[row] = Version{hlcTime ^ hlc.Timestamp(counters[row]), rowVersion.Origin ^ id.Cluster(origins[row])}
		}
	}
}

// skipCellVersions consumes what decodeCellVersions does.
func (dec *Decoder) skipCellVersions(d *unpack.Reader, rows int) {
	dec.ints = Resize(dec.ints, rows)
	for range 3 {
		dec.decodeIntsIn(d, dec.ints, rowRange{})
	}
}

func thirds(s []int64) (a, b, c []int64) {
	n := len(s) / 3
	return s[:n], s[n : 2*n], s[2*n:]
}

// AllNewerThan reports whether a row and all its values are newer than cut.
func (rv *RowVersions) AllNewerThan(row int, cut hlc.Timestamp) bool {
	older := func(cells []Version) bool { return len(cells) > 0 && cells[row] != Absent && cells[row].HLCTime <= cut }
	return rv.At(row).HLCTime > cut && !slices.ContainsFunc(rv.Cells, older)
}

// AppendVersion appends v as two unsigned varints.
func AppendVersion(dst []byte, v Version) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(v.HLCTime)), uint64(v.Origin))
}

// DecodeVersion reads the output of AppendVersion.
func DecodeVersion(d *unpack.Reader) Version {
	return Version{hlc.Timestamp(d.Uvarint()), id.Cluster(d.Uvarint())}
}
