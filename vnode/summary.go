package vnode

import (
	"context"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// Summary says what tables hold, by names, times, versions and values. It is
// a sum, so those of vgroups add up, and two clusters with the same rows have the same however they
// deal them out. It finds accidents, not forgeries.
type Summary struct {
	Tables      uint64 // and super tables
	Definitions uint64 // the sum over their columns, in any order, and tags
	Rows        uint64
	Sum         uint64 // over their rows
}

// Add adds that of other tables.
func (s *Summary) Add(o Summary) {
	s.Tables, s.Definitions, s.Rows, s.Sum = s.Tables+o.Tables, s.Definitions+o.Definitions, s.Rows+o.Rows, s.Sum+o.Sum
}

// Summarize sums up the next rows from the timestamp oldest on, about so many bytes of them, and moves
// the cursor, which begins as zero. Of super tables it takes those that this vgroup owns by their names.
func (v *Vnode) Summarize(ctx context.Context, at *Cursor, oldest int64, bytes int, owns func(name string) bool) (Summary, error) {
	return v.SummarizeRange(ctx, at, Range{oldest, math.MaxInt64}, bytes, owns)
}

// SummarizeRange is Summarize for a range of time.
func (v *Vnode) SummarizeRange(ctx context.Context, at *Cursor, span Range, bytes int, owns func(name string) bool) (sum Summary, err error) {
	err = v.reading(ctx, func(ctx context.Context, s *state) error {
		sum = Summary{}
		w := walk{Cursor: *at, state: s, span: span, anchor: Position{math.MaxUint64, math.MaxUint64}, left: bytes}
		w.stable = func(s *Stable) {
			if owns(s.Name) {
				sum.Add(summaryOf(s.identity(), s.Schema(), nil))
			}
		}
		w.table = func(t tableAs) { sum.Add(summaryOf(t.identity(), t.schema, t.Table)) }
		w.stretch = func(_ tableAs, _ Range, rows rowSum) { sum.Add(Summary{Rows: rows.rows, Sum: rows.sum}) }
		if err := w.step(ctx); err != nil {
			return err
		}
		*at = w.Cursor
		return nil
	})
	return sum, err
}

// summaryOf is that of a table without its rows, or without t that of a super table.
func summaryOf(who identity, s *Schema, t *Table) Summary {
	sum := Summary{Tables: 1}
	for i, f := range s.fields() {
		text := append(appendColumn(who.key(), f.Column), byte(f.role))
		if f.role == roleTag && t != nil {
			text = appendValue(text, s.Tag(t, i-len(s.all)))
		}
		sum.Definitions += xxhash.Sum64(text)
	}
	return sum
}

// rowSum is a Summary of rows alone.
type rowSum struct{ rows, sum uint64 }

// summer sums up rows of one table: a hash for each row, and one for each value that is not absent.
type summer struct {
	rowSum
	cut     hlc.Stamp // newer versions do not count
	table   uint64
	columns []uint64
}

func newSummer(table string, s *Schema, cut hlc.Stamp) *summer {
	x := &summer{cut: cut, table: xxhash.Sum64String(table)}
	for _, c := range s.Live() {
		x.columns = append(x.columns, xxhash.Sum64String(c.Name))
	}
	return x
}

func (x *summer) add(r run) {
	for row, stamps := r.lo, &r.block.stamps; row < r.hi; row++ {
		place := mix(x.table + uint64(r.block.rows.Timestamps[row]))
		if v := stamps.at(row); v.stamp <= x.cut {
			x.rows, x.sum = x.rows+1, x.sum+v.hash(place)
		}
		for j, column := range x.columns {
			if v := stamps.cell(j, row); v != absent && v.stamp <= x.cut {
				x.sum += v.hash(place + column + r.block.value(j, row))
			}
		}
	}
}

func (v version) hash(of uint64) uint64 { return mix(mix(of+uint64(v.stamp)) + uint64(v.origin)) }

// mix is the finalizer of SplitMix64 (Steele, Lea and Flood, 2014; constants by Stafford).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
