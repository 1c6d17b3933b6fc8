package scan

import (
	"context"
	"errors"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file computes the row checksum, the only hash over rows. It depends on the live values and their
// versions, and not on how they are laid out in blocks. Backups store it and other clusters compare it,
// so the formula must not change. A RowHasher belongs to one goroutine.

// RowHasher computes the row checksum of one table, which backups, splits, pipes and replica
// digests all use. It is the sum of a hash for each row and for each value that is not absent.
// The hashes cover the table name, timestamp, column name, version and value. The checksum
// detects accidents, not forgeries.
//
// Modulo 2^64, a row adds h(p), and a value adds h(p + xxh64(column name) + v), where:
//
//	p    = Mix(xxh64(table name) + timestamp)
//	h(x) = Mix(Mix(x + HLC timestamp) + origin)
//	v    = 0 for NULL, xxh64 of a text, Mix(bits + 0x9e3779b97f4a7c15) for a number
type RowHasher struct {
	block.RowSum               // the result so far: Rows and Sum
	cut          hlc.Timestamp // cutoff time: later writes are excluded, so a changing table can be compared
	table        uint64        // hash of the table name
	columns      []uint64      // hashes of the column names of the last run
	layout       *layout       // of that run
}

// AllVersions is the cut that excludes no version.
const AllVersions hlc.Timestamp = math.MaxUint64

// Checksum returns the row checksum of a table in a range.
func (r *Reader) Checksum(ctx context.Context, t *catalog.Table, span block.Range) (block.RowSum, error) {
	return r.ChecksumUpTo(ctx, catalog.WithCurrentSchema(t), span, AllVersions, math.MaxUint64)
}

// ChecksumUpTo is like Checksum, but excludes the versions after cut. It stops early once it has
// counted more than maxRows rows.
func (r *Reader) ChecksumUpTo(
	ctx context.Context, t catalog.TableWithSchema, span block.Range, cut hlc.Timestamp, maxRows uint64,
) (block.RowSum, error) {
	s := NewRowHasher(t.Name, cut)
	err := r.ReadRows(ctx, t.Frozen(), span, func(x RowRun) error {
		if s.Add(x); s.Rows > maxRows {
			return ErrStop
		}
		return nil
	})
	if errors.Is(err, ErrStop) {
		err = nil
	}
	return s.RowSum, err
}

// NewRowHasher returns a hasher that excludes the versions after cut. The rows passed to Add must
// come from Reader.ReadRows, with one schema.
func NewRowHasher(table string, cut hlc.Timestamp) *RowHasher {
	return &RowHasher{cut: cut, table: xxhash.Sum64String(table)}
}

// Add adds the rows [r.Lo, r.Hi) of a decoded block to the checksum. The hashes are summed, so the
// order of the calls does not matter.
func (h *RowHasher) Add(r RowRun) {
	if c := r.Cursor; c.layout != h.layout || c.width() != len(h.columns) {
		h.layout, h.columns = c.layout, h.columns[:0]
		for j := range c.Values.Columns {
			h.columns = append(h.columns, xxhash.Sum64String(c.Values.Columns[j].Name))
		}
	}
	for row, versions := r.Lo, &r.Cursor.Versions; row < r.Hi; row++ {
		rowKey := Mix(h.table + uint64(r.Cursor.Values.Timestamps[row]))
		if v := versions.At(row); v.HLCTime <= h.cut {
			h.Rows, h.Sum = h.Rows+1, h.Sum+hashVersion(v, rowKey)
		}
		for j, column := range h.columns {
			if v := versions.Cell(j, row); v != block.Absent && v.HLCTime <= h.cut {
				h.Sum += hashVersion(v, rowKey+column+r.Cursor.ValueHash(j, row))
			}
		}
	}
}

func hashVersion(v block.Version, of uint64) uint64 {
	return Mix(Mix(of+uint64(v.HLCTime)) + uint64(v.Origin))
}

// Mix is the finalizer of SplitMix64 (Steele, Lea and Flood, 2014; constants by Stafford).
func Mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// ChecksumRows is the approximate number of rows that one checksum covers when two copies of a table
// are compared. If the checksums differ, all those rows are sent again.
const ChecksumRows = block.TargetRows
