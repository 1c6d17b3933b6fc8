package vnode

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file computes checksums of a replica's logical contents, which do not depend on how rows are
// laid out in blocks. A Digest compares the replicas of one group, and a Summary compares two
// clusters. Both are built on rowHasher, at the end of the file.

// Digest is a checksum of the tables and rows of a replica. Two replicas of a group with the
// same Applied have the same digest.
type Digest struct {
	Applied id.Index
	Tables  int
	Rows    int64
	Sum     [sha256.Size]byte
}

// Digest reads a snapshot of the replica and hashes the name, columns, tags and row checksum
// (see rowHasher) of each table. The result does not depend on how rows are laid out in blocks.
// If Digest encounters damage that is then repaired, it starts again.
func (v *Vnode) Digest(ctx context.Context) (Digest, error) {
	for {
		sum, err := v.digest(ctx)
		if _, repaired := errors.AsType[*store.DamageError](err); !repaired {
			return sum, err
		}
	}
}

func (v *Vnode) digest(ctx context.Context) (sum Digest, err error) {
	err = v.Export(ctx, func(ctx context.Context, e *Export) (err error) {
		sum, err = e.digest(ctx)
		return err
	})
	return sum, err
}

// digest hashes the name, columns, tags and row checksum of each table. It sorts e.Tables by name.
func (e *Export) digest(ctx context.Context) (sum Digest, _ error) {
	hash := sha256.New()
	slices.SortFunc(e.Tables, func(a, b *Table) int { return cmp.Compare(a.Name, b.Name) })
	for _, t := range e.Tables {
		rows, err := e.r.checksum(ctx, t, e.span)
		if err != nil {
			return sum, fmt.Errorf("checksum of group %d: %w", e.group, err)
		}
		hash.Write(unpack.AppendPrefixed(rows.append(nil), appendDefinition(nil, t, t.Schema())))
		sum.Rows += int64(rows.rows)
	}
	sum.Applied, sum.Tables, sum.Sum = e.Index, len(e.Tables), [sha256.Size]byte(hash.Sum(nil))
	return sum, nil
}

// appendDefinition appends the name, columns and tags of a table.
func appendDefinition(dst []byte, t *Table, s *Schema) []byte {
	dst = appendColumns(unpack.AppendPrefixed(dst, t.Name), s.All())
	if t.Stable != nil {
		dst = appendColumns(unpack.AppendPrefixed(dst, t.Stable.Name), s.tags)
		dst = appendValues(dst, t.Tags())
	}
	return dst
}

// Summary is a checksum of table definitions and rows. It is additive, so two clusters with
// the same data have the same total, however their tables are spread over vgroups.
type Summary struct {
	Tables      uint64 // includes super tables
	Definitions uint64 // checksum of their columns, in any order, and tags
	Rows        uint64
	Sum         uint64 // checksum of their rows
}

// Add adds the summary of other tables or rows.
func (s *Summary) Add(o Summary) {
	s.Tables, s.Definitions, s.Rows, s.Sum = s.Tables+o.Tables, s.Definitions+o.Definitions, s.Rows+o.Rows, s.Sum+o.Sum
}

// Summarize returns the summary of the next rows in a range of time. It reads about the given
// number of bytes and advances the cursor, which starts as the zero value. Every vgroup has
// every super table, so it counts only those for which owns returns true.
func Summarize(ctx context.Context, v Source, at *Cursor, span Range, bytes int, owns func(name string) bool) (sum Summary, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, s *View) error {
		sum = Summary{}
		w := catalogScan{Cursor: *at, state: s, span: span, resyncStart: Position{math.MaxUint64, math.MaxUint64}, budget: bytes}
		w.stable = func(s *Stable) {
			if owns(s.Name) {
				sum.Add(summaryOf(s.identity(), s.Schema(), nil))
			}
		}
		w.table = func(t tableWithSchema) { sum.Add(summaryOf(t.identity(), t.schema, t.Table)) }
		w.rowRange = func(_ tableWithSchema, _ Range, rows rowSum) { sum.Add(Summary{Rows: rows.rows, Sum: rows.sum}) }
		if err := w.step(ctx); err != nil {
			return err
		}
		*at = w.Cursor
		return nil
	})
	return sum, err
}

// summaryOf returns the summary of a definition. For a super table, t is nil.
func summaryOf(ident identity, s *Schema, t *Table) Summary {
	return Summary{Tables: 1, Definitions: s.definitionSum(ident, t)}
}

// definitionSum returns a checksum of the identity, columns and tags of a table, which does not depend
// on their order. It includes the tag values of t, unless that is nil.
func (s *Schema) definitionSum(ident identity, t *Table) (sum uint64) {
	for i, f := range s.fields() {
		text := append(appendColumn(ident.key(), f.Column), byte(f.role))
		if f.role == roleTag && t != nil {
			text = appendValue(text, s.Tag(t, i-len(s.all)))
		}
		sum += xxhash.Sum64(text)
	}
	return sum
}

// rowSum is a row count with the checksum of those rows.
type rowSum struct{ rows, sum uint64 }

func (s rowSum) append(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, s.rows), s.sum)
}

// rowHasher computes the row checksum of one table, which backups, splits, pipes and replica
// digests all use. It is the sum of a hash for each row and for each value that is not absent.
// The hashes cover the table name, timestamp, column name, version and value. The checksum
// detects accidents, not forgeries. docs/internals/format/pipe.md has the formula.
type rowHasher struct {
	rowSum
	cut     hlc.Timestamp // newer versions are excluded
	table   uint64        // hash of the name
	columns []uint64      // hashes of the names
}

// allVersions is the cut that excludes no version.
const allVersions hlc.Timestamp = math.MaxUint64

// checksum returns the row checksum of a table in a range.
func (r *reader) checksum(ctx context.Context, t *Table, span Range) (rowSum, error) {
	return r.checksumUpTo(ctx, withCurrentSchema(t), span, allVersions, math.MaxUint64)
}

// checksumUpTo is like Checksum, but excludes the versions after cut. It stops early once it has
// counted more than maxRows rows.
func (r *reader) checksumUpTo(ctx context.Context, t tableWithSchema, span Range, cut hlc.Timestamp, maxRows uint64) (rowSum, error) {
	s := newRowHasher(t.Name, t.schema, cut)
	err := r.runs(ctx, t.frozen(), span, func(x run) error {
		if s.add(x); s.rows > maxRows {
			return errStop
		}
		return nil
	})
	if errors.Is(err, errStop) {
		err = nil
	}
	return s.rowSum, err
}

func newRowHasher(table string, s *Schema, cut hlc.Timestamp) *rowHasher {
	x := &rowHasher{cut: cut, table: xxhash.Sum64String(table)}
	for _, c := range s.Live() {
		x.columns = append(x.columns, xxhash.Sum64String(c.Name))
	}
	return x
}

func (x *rowHasher) add(r run) {
	for row, versions := r.lo, &r.block.versions; row < r.hi; row++ {
		place := mix(x.table + uint64(r.block.rows.Timestamps[row]))
		if v := versions.at(row); v.hlcTime <= x.cut {
			x.rows, x.sum = x.rows+1, x.sum+hashVersion(v, place)
		}
		for j, column := range x.columns {
			if v := versions.cell(j, row); v != absent && v.hlcTime <= x.cut {
				x.sum += hashVersion(v, place+column+r.block.value(j, row))
			}
		}
	}
}

func hashVersion(v version, of uint64) uint64 {
	return mix(mix(of+uint64(v.hlcTime)) + uint64(v.origin))
}

// mix is the finalizer of SplitMix64 (Steele, Lea and Flood, 2014; constants by Stafford).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
