package sql

import (
	"cmp"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file holds the buffers into which insert.go parses the rows of an INSERT. Each batch has a
// plan, which maps the positions in a value group, (v, ...), to columns. The buffers are reused to
// avoid allocations, and serve one statement at a time.

// Batches holds the rows of one INSERT. Tables with the same columns share a batch, so one row for
// each of many tables uses no more memory than many rows for one table. The zero value is empty
// and ready to use.
type Batches struct {
	// Finder, if set, finds the columns of the table that is read next, instead of a linear search.
	Finder ColumnFinder
	// Memory, if set, is charged for each batch, and for the growth of its columns.
	Memory *alloc.Allocator

	all  []*batch // all[:used] are in use; the rest are kept for reuse
	used int

	hasShifts bool
}

// HasShifts reports whether the zone repeats or skips the timestamp of a row that has been read.
func (s *Batches) HasShifts() bool { return s.hasShifts }

// Doubts holds the doubts of the timestamps in some batches, by row. Rows past the end of a list have none.
type Doubts map[*col.Rows][]calendar.Doubt

// Doubts returns the doubts of all rows that have been read, or nil if all their timestamps are exact.
func (s *Batches) Doubts() (all Doubts) {
	for _, b := range s.all[:s.used] {
		if len(b.doubts) == 0 {
			continue
		}
		if all == nil {
			all = Doubts{}
		}
		all[&b.rows] = b.doubts
	}
	return all
}

// Stamp returns the timestamp of a row with its doubt.
func (d Doubts) Stamp(rows *col.Rows, row int) calendar.Stamp {
	s := calendar.Stamp{Time: rows.Timestamps[row]}
	if list := d[rows]; row < len(list) {
		s.Doubt = list[row]
	}
	return s
}

// addDoubt records the doubt of the last timestamp of b.
func (s *Batches) addDoubt(b *batch, d calendar.Doubt) {
	clear(alloc.Extend(s.Memory, &b.doubts, b.rows.Len()-len(b.doubts)))
	b.doubts[len(b.doubts)-1] = d
	s.hasShifts = s.hasShifts || d.ShiftSeconds != 0
}

// A ColumnFinder finds the columns of a table by name.
type ColumnFinder interface {
	// IndexInLive returns the index of a column among those after the timestamp, or -1.
	IndexInLive(name string) int
}

// FindColumn returns the index in table of the column with a name, or -1. finder may be nil.
func FindColumn(table []col.Column, finder ColumnFinder, name string) int {
	if finder == nil || table[0].Name == name {
		return indexOf(table, name)
	}
	if i := finder.IndexInLive(name); i >= 0 {
		return i + 1
	}
	return -1
}

// batch holds the rows of tables that have the same schema and the same column list in the INSERT.
//
// For a table (ts, a, b) and INSERT INTO t (b, ts), names is [b, ts] and named is [b]. plan sends
// the first value of each group to rows.Columns[0], and the second to rows.Timestamps.
type batch struct {
	table []col.Column // all columns of the table, the timestamp first
	names []string     // the INSERT's column list; empty means all columns
	plan  []slot       // one slot for each value of a group; the slots point into rows
	named []col.Column // the columns in names, without the timestamp; unused if names is empty
	rows  col.Rows

	doubts []calendar.Doubt // of the timestamps, up to the last one that has any
}

// maxCachedBatches is the number of recent batches that batchFor searches, and the number of batches
// that Reset keeps for reuse.
const maxCachedBatches = 64

// Reset empties the batches and keeps their memory.
func (s *Batches) Reset() {
	s.Finder, s.Memory, s.hasShifts = nil, nil, false
	for _, b := range s.all[:s.used] {
		b.names = nil // the names would keep the statement text alive
		b.doubts = nil
	}
	s.all, s.used = slices.Delete(s.all, min(len(s.all), maxCachedBatches), len(s.all)), 0
}

// batchFor returns the batch for the named columns of table, and starts a new one if necessary.
func (s *Batches) batchFor(table []col.Column, names []string) (*batch, error) {
	for _, b := range s.all[max(0, s.used-maxCachedBatches):s.used] {
		// The tables of a super table share one column slice, so comparing addresses is enough.
		if &b.table[0] == &table[0] && len(b.table) == len(table) && slices.Equal(b.names, names) {
			return b, nil
		}
	}
	if s.used > 0 { // normal tables do not share a column slice, but often have equal columns
		if b := s.all[s.used-1]; slices.Equal(b.names, names) && slices.Equal(b.table, table) {
			return b, nil
		}
	}
	width := cmp.Or(len(names), len(table))
	s.Memory.Charge(alloc.Size[batch](1) + alloc.Size[slot](width) + alloc.Size[col.Values](width))
	s.Memory.Charge(alloc.Size[string](cap(names)) + alloc.Size[col.Column](len(names)))
	if s.used == len(s.all) {
		s.all = append(s.all, &batch{})
	}
	b := s.all[s.used]
	b.table, b.names = table, names
	s.used++
	return b, b.makePlan(s.Finder, s.Memory)
}

// slot is the destination of the values at one position in the value groups of an INSERT.
type slot struct {
	column    *col.Column
	values    *col.Values      // nil for the timestamp column
	ints      *[]int64         // destination of integer values
	memory    *alloc.Allocator // of ints
	storage   col.Storage
	delim     byte  // the delimiter after the value: a comma or the closing parenthesis
	isFloat32 bool  // round to 32 bits
	limit     int   // maximum length of a VARCHAR in bytes; -1 for other types
	min       int64 // min and max bound integer values
	max       int64
}

// makePlan initializes b.rows and builds one slot for each position in a value group.
func (b *batch) makePlan(finder ColumnFinder, memory *alloc.Allocator) error {
	table, rows := b.table, &b.rows
	b.plan = slices.Grow(b.plan[:0], max(len(b.names), 1))
	if len(b.names) == 0 {
		b.plan = slices.Grow(b.plan, len(table))
		rows.Init(table[1:])
		for i := range table {
			b.plan = append(b.plan, newSlot(&table[i], i-1, rows))
		}
	} else if err := b.planNamed(finder); err != nil {
		return err
	}
	for i := range b.plan {
		b.plan[i].delim, b.plan[i].memory = ',', memory
	}
	for i := range rows.Columns {
		rows.Columns[i].Memory = memory
	}
	b.plan[len(b.plan)-1].delim = ')'
	return nil
}

// planNamed builds the slots for an INSERT that has a column list.
func (b *batch) planNamed(finder ColumnFinder) error {
	table, rows := b.table, &b.rows
	indexes, err := columnIndexes(table, finder, b.names)
	if err != nil {
		return err
	}
	b.named = slices.Grow(b.named[:0], len(indexes))
	for _, i := range indexes {
		if i > 0 {
			b.named = append(b.named, table[i])
		}
	}
	rows.Init(b.named)
	at := 0
	for _, i := range indexes {
		if i == 0 {
			b.plan = append(b.plan, newSlot(&table[0], -1, rows))
			continue
		}
		b.plan = append(b.plan, newSlot(&table[i], at, rows))
		at++
	}
	return nil
}

// maxLinearNames is the largest column list that columnIndexes resolves by linear search. Up to this size,
// building a map of all columns would cost more.
const maxLinearNames = 16

// columnIndexes returns the index in table of each named column. It returns an error if a name is
// unknown or repeated, or if the timestamp column is missing.
func columnIndexes(table []col.Column, finder ColumnFinder, names []string) ([]int, error) {
	find := func(name string) int { return FindColumn(table, finder, name) }
	if finder == nil && len(names) > maxLinearNames {
		at := make(map[string]int, len(table))
		for i, c := range table {
			at[c.Name] = i
		}
		find = func(name string) int {
			if i, ok := at[name]; ok {
				return i
			}
			return -1
		}
	}

	indexes := make([]int, len(names))
	seen := make(col.Bitmap, (len(table)+63)/64)
	for k, name := range names {
		i := find(name)
		if i < 0 {
			return nil, errorf(errcode.ColumnName, "Invalid column name: %s", name)
		}
		if seen.Get(i) {
			return nil, errorf(errcode.ColumnName, "Invalid column name: %s appears twice", name)
		}
		seen.Set(i)
		indexes[k] = i
	}

	if !seen.Get(0) {
		return nil, errorf(errcode.ColumnName, "Invalid column name: %s, the timestamp, must be among the columns", table[0].Name)
	}
	return indexes, nil
}

// newSlot returns a slot that stores the values of c in column i of rows, or in the timestamps if
// i is negative.
func newSlot(c *col.Column, i int, rows *col.Rows) slot {
	sl := slot{column: c, storage: c.Type.Storage(), isFloat32: c.Type == col.TypeFloat, limit: -1}
	sl.min, sl.max = c.Type.Range()
	if c.Type == col.TypeUBigInt {
		sl.max = math.MaxInt64 // larger values take the slow path
	}
	if c.Type == col.TypeVarchar {
		sl.limit = c.Length
	}
	if i < 0 {
		sl.ints = &rows.Timestamps
		return sl
	}
	sl.values = &rows.Columns[i]
	sl.ints = &sl.values.Ints
	return sl
}
