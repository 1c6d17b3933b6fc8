package block

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file prepares the rows of an insert for the encoder. It matches their columns to those of the
// table, checks the values, concatenates batches with different columns, and sorts the rows by time.
// It never modifies the caller's rows.

// SparseRows is a batch of rows with a subset of a schema's columns, in schema order. The other
// columns use no memory, so the cost of a statement does not depend on the width of the table. A
// column that a row does not name is absent, not NULL: an older value of it stays visible.
type SparseRows struct {
	Rows    *col.Rows
	Indexes []int // ascending schema index of each column of Rows; nil if all are present
	// absent marks, for each column, the rows that omit it. It is nil if no row omits one.
	absent []col.Bitmap
}

// ArrangeRows sorts the columns of rows into the order of schema, the columns of their table, and checks
// their types and row counts. If rows already has all columns in order, it is used unchanged. indexOf
// returns the index in schema of a name, or -1.
func ArrangeRows(schema []col.Column, indexOf func(name string) int, rows *col.Rows) (SparseRows, error) {
	same := len(schema) == len(rows.Columns)
	for i := range rows.Columns {
		same = same && rows.Columns[i].Name == schema[i].Name && rows.Columns[i].Len() == rows.Len()
	}
	p := SparseRows{Rows: rows}
	if !same {
		var err error
		if p, err = selectColumns(indexOf, rows); err != nil {
			return p, err
		}
	}
	for i := range p.Rows.Columns {
		if err := checkColumnValues(schema[p.schemaIndex(i)], &p.Rows.Columns[i], rows.Len()); err != nil {
			return p, err
		}
	}
	return p, nil
}

// selectColumns finds the schema index of each column that has values.
func selectColumns(indexOf func(name string) int, rows *col.Rows) (SparseRows, error) {
	indexes, usable := make([]int, len(rows.Columns)), true
	for i := range rows.Columns {
		c := &rows.Columns[i]
		indexes[i] = indexOf(c.Name)
		if indexes[i] < 0 {
			return SparseRows{}, fmt.Errorf("%w: %s", fault.ErrNoColumn, c.Name)
		}
		inOrder := i == 0 || indexes[i-1] < indexes[i]
		usable = usable && inOrder && c.Len() > 0
	}
	if usable {
		return SparseRows{Rows: rows, Indexes: indexes}, nil
	}

	order := make([]int, len(indexes))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return indexes[a] - indexes[b] })

	p := SparseRows{
		Rows:    &col.Rows{Timestamps: rows.Timestamps, Columns: make([]col.Values, 0, len(order))},
		Indexes: make([]int, 0, len(order)),
	}
	for n, i := range order {
		c := &rows.Columns[i]
		if n > 0 && indexes[order[n-1]] == indexes[i] {
			return SparseRows{}, fmt.Errorf("column %s is specified twice: %w", c.Name, fault.ErrBadStatement)
		}
		if c.Len() > 0 {
			p.Indexes, p.Rows.Columns = append(p.Indexes, indexes[i]), append(p.Rows.Columns, *c)
		}
	}
	return p, nil
}

// schemaIndex returns the schema index of column i of s.Rows.
func (s *SparseRows) schemaIndex(i int) int {
	if s.Indexes == nil {
		return i
	}
	return s.Indexes[i]
}

// column returns the values of the column with a schema index, or nil if s lacks it.
func (s *SparseRows) column(schemaIndex int) *col.Values {
	i, ok := schemaIndex, true
	if s.Indexes != nil {
		i, ok = slices.BinarySearch(s.Indexes, schemaIndex)
	}
	if !ok {
		return nil
	}
	return &s.Rows.Columns[i]
}

// Slice returns rows [from, to) of s, whose rows must all name the same columns. It copies them into
// the scratch rows, unless the range covers all of s.
func (s *SparseRows) Slice(from, to int, scratch *col.Rows) SparseRows {
	if to-from == s.Rows.Len() {
		return *s
	}
	scratch.Columns = slices.Grow(scratch.Columns[:0], len(s.Rows.Columns))[:len(s.Rows.Columns)]
	for i := range scratch.Columns {
		scratch.Columns[i].Column = s.Rows.Columns[i].Column
	}
	scratch.Reset()
	scratch.Append(s.Rows, from, to)
	return SparseRows{Rows: scratch, Indexes: s.Indexes}
}

// isPartial reports whether s has fewer than the given number of columns.
func (s *SparseRows) isPartial(columns int) bool { return len(s.Rows.Columns) < columns }

// isAbsent reports whether a row omits column i of s.Rows.
func (s *SparseRows) isAbsent(i, row int) bool {
	return s.absent != nil && s.absent[i].Get(row)
}

// appendColumnBitmap appends a bitmap with one bit for each of the schema's columns. A bit is clear if s
// has the column and clearIf returns true for it, and set otherwise.
func (s *SparseRows) appendColumnBitmap(dst []byte, columns int, clearIf func(*col.Values) bool) []byte {
	at := len(dst)
	for i := 0; i < columns; i += 8 {
		dst = append(dst, byte(1<<min(8, columns-i)-1))
	}
	for i := range s.Rows.Columns {
		if schemaIndex := s.schemaIndex(i); clearIf(&s.Rows.Columns[i]) {
			dst[at+schemaIndex/8] &^= 1 << (schemaIndex & 7)
		}
	}
	return dst
}

// AbsentVersions returns versions that mark the absent values of rows [from, to). It returns nil if
// s.absent is nil. If rows is not empty, it has the version of each of those rows.
func (s *SparseRows) AbsentVersions(from, to int, rows ...Version) *RowVersions {
	if s.absent == nil {
		return nil
	}
	versions := &RowVersions{All: Version{HLCTime: 1}} // arbitrary: a block stores only the differences from it
	for _, v := range rows {
		versions.Add(v)
	}
	for i := range s.absent {
		var cells []Version
		for row := from; row < to; row++ {
			if !s.isAbsent(i, row) {
				continue
			}
			if cells == nil {
				cells = versions.EnsureCells(i, to-from)
			}
			cells[row-from] = Absent
		}
	}
	return versions
}

// SortByTime sorts the rows into strictly ascending time order. It merges rows with equal timestamps:
// for each column, the last row that names it wins. replaced, if not nil, is called for each row of a column that loses.
func (s *SparseRows) SortByTime(replaced func(ts int64, column *col.Values, loser, winner int)) {
	times, ordered := s.Rows.Timestamps, true
	for i := 1; i < len(times); i++ {
		ordered = ordered && times[i-1] < times[i]
	}
	if ordered {
		return
	}

	// Rows with equal timestamps keep their order, because the last of them must win.
	order := make([]int, len(times))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Or(cmp.Compare(times[a], times[b]), a-b) })

	sorted := &col.Rows{Timestamps: slices.Compact(slices.Sorted(slices.Values(times))), Columns: make([]col.Values, len(s.Rows.Columns))}
	for j := range sorted.Columns {
		c, from := &sorted.Columns[j], &s.Rows.Columns[j]
		c.Column = from.Column
		var absent col.Bitmap
		for lo, hi := 0, 0; lo < len(order); lo = hi {
			row := order[lo]
			for ; hi < len(order) && times[order[hi]] == times[row]; hi++ {
				if !s.isAbsent(j, order[hi]) {
					row = order[hi]
				}
			}
			if s.isAbsent(j, row) {
				absent.Set(c.Len())
			}
			for i := lo; i < hi && replaced != nil; i++ {
				if order[i] != row && !s.isAbsent(j, order[i]) {
					replaced(times[row], from, order[i], row)
				}
			}
			c.Append(from, row, row+1)
		}
		if s.absent != nil {
			s.absent[j] = absent
		}
	}
	s.Rows = sorted
}

// Concatenating rows that name different columns pads them with NULLs. ConcatRows allows freeNulls of
// them, plus nullsPerValue for each value that is present.
const (
	freeNulls     = 1 << 16
	nullsPerValue = 16
)

// ConcatRows concatenates the rows of list, using the union of their columns. It returns fault.ErrTooLarge
// if that needs too many NULLs.
func ConcatRows(list []SparseRows, schema []col.Column) (SparseRows, error) {
	if len(list) == 1 {
		return list[0], nil
	}

	var schemaIndexes []int
	rows, values := 0, 0
	for i := range list {
		if i == 0 || len(list[i].Rows.Columns) != len(list[i-1].Rows.Columns) || !slices.Equal(list[i].Indexes, list[i-1].Indexes) {
			for c := range list[i].Rows.Columns {
				schemaIndexes = append(schemaIndexes, list[i].schemaIndex(c))
			}
		}
		rows += list[i].Rows.Len()
		values += list[i].Rows.Len() * len(list[i].Rows.Columns)
	}
	slices.Sort(schemaIndexes)
	schemaIndexes = slices.Compact(schemaIndexes)

	columns := make([]col.Column, len(schemaIndexes))
	for i, at := range schemaIndexes {
		columns[i] = schema[at]
	}
	if nulls := rows*len(schemaIndexes) - values; nulls > freeNulls+nullsPerValue*values {
		return SparseRows{}, fmt.Errorf("%w: %d rows use different column lists, with %d columns in total; "+
			"send them in several statements", fault.ErrTooLarge, rows, len(schemaIndexes))
	}

	all, absent := col.NewRows(columns, rows), make([]col.Bitmap, len(columns))
	for p := range list {
		from := &list[p]
		n := from.Rows.Len()
		all.Timestamps = append(all.Timestamps, from.Rows.Timestamps...)
		for i, at := range schemaIndexes {
			if c := from.column(at); c != nil {
				all.Columns[i].Append(c, 0, n)
				continue
			}
			all.Columns[i].AppendNulls(n)
			for row := all.Len() - n; row < all.Len(); row++ {
				absent[i].Set(row)
			}
		}
	}
	return SparseRows{Rows: all, Indexes: schemaIndexes, absent: absent}, nil
}

// OmitNulls makes every NULL absent, so that it overwrites nothing.
func (s *SparseRows) OmitNulls() {
	s.absent = make([]col.Bitmap, len(s.Rows.Columns))
	for i := range s.absent {
		s.absent[i] = s.Rows.Columns[i].Nulls
	}
}

// checkColumnValues checks that c has the type of want and one value for each row.
func checkColumnValues(want col.Column, c *col.Values, rows int) error {
	if c.Type != want.Type {
		return fmt.Errorf("column %s is %s, not %s: %w", want.Name, want.Type, c.Type, fault.ErrWrongType)
	}
	if c.Len() != rows {
		return fmt.Errorf("column %s has %d values for %d rows: %w", want.Name, c.Len(), rows, fault.ErrBadStatement)
	}
	return nil
}

// CheckValues refuses values in rows [from, to) that do not fit their columns.
func (s *SparseRows) CheckValues(schema []col.Column, from, to int) error {
	for i := range s.Rows.Columns {
		c := &schema[s.schemaIndex(i)]
		if row, err := c.CheckValues(&s.Rows.Columns[i], from, to); err != nil {
			return fmt.Errorf("column %s, row %d: %w", c.Name, row-from+1, fault.ValueError(err))
		}
	}
	return nil
}
