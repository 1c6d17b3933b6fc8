package scan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// A super table may have 20,000 columns, of which each child table uses a few. Decoded rows therefore
// hold only some of the wanted columns, those that the caller of a Reader has selected. The others are
// absent. This file defines that subset, and copies rows from one subset to a larger one.

// A layout is a subset of the wanted columns. The nil layout is full: it has all of them. Any other is
// narrow, and has less than half. Layouts are immutable.
type layout struct {
	indexes []int        // among the wanted columns, ascending; not nil
	columns []col.Column // the wanted column for each index
}

// newLayout returns a layout that has at least the given ascending indexes of wanted.
func newLayout(wanted []col.Column, indexes []int) *layout {
	if 2*len(indexes) >= len(wanted) { // the saving is not worth the copy in decodeRun
		return nil
	}
	l := &layout{indexes: indexes, columns: make([]col.Column, len(indexes))}
	if indexes == nil {
		l.indexes = []int{}
	}
	for j, i := range indexes {
		l.columns[j] = wanted[i]
	}
	return l
}

// columnsOf returns the columns of l.
func (l *layout) columnsOf(wanted []col.Column) []col.Column {
	if l == nil {
		return wanted
	}
	return l.columns
}

// presentIndexes returns the argument of Visitor.Present for l.
func (l *layout) presentIndexes() []int {
	if l == nil {
		return nil
	}
	return l.indexes
}

// sparse returns rows, which have the layout l, with the index of each column among the wanted ones.
func (l *layout) sparse(rows *col.Rows) *block.SparseRows {
	if l == nil {
		return &block.SparseRows{Rows: rows}
	}
	return &block.SparseRows{Rows: rows, Indexes: l.indexes}
}

// wantedIndex returns the index among the wanted columns of column j of l.
func (l *layout) wantedIndex(j int) int {
	if l == nil {
		return j
	}
	return l.indexes[j]
}

// find is the inverse of wantedIndex. ok is false if l lacks the column.
func (l *layout) find(wanted int) (j int, ok bool) {
	if l == nil {
		return wanted, true
	}
	return slices.BinarySearch(l.indexes, wanted)
}

// compare orders layouts, the full one first. It returns zero if they have the same columns.
func (l *layout) compare(o *layout) int {
	switch {
	case l == o:
		return 0
	case l == nil:
		return -1
	case o == nil:
		return 1
	}
	return slices.Compare(l.indexes, o.indexes)
}

// covers reports whether l has all columns of o.
func (l *layout) covers(o *layout) bool {
	if l == nil || l == o {
		return true
	}
	lacks := func(wanted int) bool {
		_, ok := l.find(wanted)
		return !ok
	}
	return o != nil && !slices.ContainsFunc(o.indexes, lacks)
}

// union returns a layout that covers all the given ones. It is the first if that covers the others.
func union(wanted []col.Column, layouts ...*layout) *layout {
	first := layouts[0]
	if !slices.ContainsFunc(layouts[1:], func(l *layout) bool { return !first.covers(l) }) {
		return first
	}
	var indexes []int
	for _, l := range layouts {
		if l == nil {
			return nil
		}
		indexes = append(indexes, l.indexes...)
	}
	slices.Sort(indexes)
	return newLayout(wanted, slices.Compact(indexes))
}

// presentLayout returns the layout of a decoded run, without the columns that are absent in all its rows.
// Each merge would otherwise multiply the padding of the previous one.
func (r RowRun) presentLayout(wanted []col.Column) *layout {
	c := r.Cursor
	if len(c.Versions.Cells) <= paddingPerValue { // few values are absent
		return c.layout
	}
	var indexes []int
	isPresent := func(v block.Version) bool { return v != block.Absent }
	for j := range c.width() {
		if cells := c.Versions.Column(j); len(cells) == 0 || slices.ContainsFunc(cells[r.Lo:r.Hi], isPresent) {
			indexes = append(indexes, c.layout.wantedIndex(j))
		}
	}
	return newLayout(wanted, indexes)
}

// appendValues appends a decoded run to rows, whose layout covers its presentLayout.
func appendValues(rows *col.Rows, to *layout, run RowRun) {
	src := run.Cursor
	rows.Timestamps = append(rows.Timestamps, src.Values.Timestamps[run.Lo:run.Hi]...)
	for j := range rows.Columns {
		if k, ok := src.layout.find(to.wantedIndex(j)); ok {
			rows.Columns[j].Append(&src.Values.Columns[k], run.Lo, run.Hi)
		} else {
			rows.Columns[j].AppendNulls(run.Hi - run.Lo)
		}
	}
}

// appendRun is like appendValues, and also appends the versions.
func appendRun(rows *col.Rows, versions *block.RowVersions, to *layout, run RowRun) {
	src, at := run.Cursor, rows.Len()
	appendValues(rows, to, run)
	if src.layout.compare(to) == 0 {
		versions.Append(&src.Versions, run.Lo, run.Hi)
		return
	}
	for row := run.Lo; row < run.Hi; row++ {
		versions.Add(src.Version(row))
	}
	for j := range rows.Columns {
		if k, ok := src.layout.find(to.wantedIndex(j)); !ok {
			clear(versions.EnsureCells(j, rows.Len())[at:]) // the zero block.Version is block.Absent
		} else if cells := src.Versions.Column(k); len(cells) > 0 {
			copy(versions.EnsureCells(j, rows.Len())[at:], cells[run.Lo:run.Hi])
		}
	}
}

// addColumns changes the layout of rows and versions to one that covers it. It copies no values.
func addColumns(rows *col.Rows, versions *block.RowVersions, wanted []col.Column, from, to *layout) {
	old, oldVersions := rows.Columns, *versions
	rows.Columns, versions.Cells = make([]col.Values, len(to.columnsOf(wanted))), nil
	for j, c := range to.columnsOf(wanted) {
		if k, ok := from.find(to.wantedIndex(j)); ok {
			rows.Columns[j] = old[k]
			versions.SetColumn(j, oldVersions.Column(k))
		} else {
			rows.Columns[j].Column = c
			rows.Columns[j].AppendNulls(rows.Len())
			versions.SetColumn(j, make([]block.Version, rows.Len())) // all are block.Absent
		}
	}
}

// copyLayout returns the layout in which rows of t with the layout l are copied for a backup, an UNDROP or
// an UNDELETE. Only the children of a super table with many columns omit any.
func copyLayout(t catalog.TableWithSchema, l *layout) *layout {
	switch {
	case t.Stable == nil || !t.ReadSchema.HasManyColumns():
		return nil
	case l != nil && len(l.columns) == 0:
		return newLayout(t.ReadSchema.Live(), []int{0}) // a table in a backup needs a column
	}
	return l
}

// tableCopy collects rows of one table, with only the columns that its runs have.
type tableCopy struct {
	table  catalog.TableWithSchema
	rows   *col.Rows
	layout *layout // of rows
}

func newTableCopy(t catalog.TableWithSchema) *tableCopy {
	l := copyLayout(t, &layout{})
	return &tableCopy{table: t, rows: col.NewRows(l.columnsOf(t.ReadSchema.Live()), 0), layout: l}
}

// layoutWith returns the layout that c needs to take a decoded run, and its columns.
func (c *tableCopy) layoutWith(run RowRun) (*layout, []col.Column) {
	live, l := c.table.ReadSchema.Live(), copyLayout(c.table, run.Cursor.layout)
	if c.rows.Len() > 0 {
		l = union(live, c.layout, l)
	}
	return l, l.columnsOf(live)
}

// setLayout changes the layout to a result of layoutWith.
func (c *tableCopy) setLayout(l *layout) {
	if l.compare(c.layout) != 0 {
		addColumns(c.rows, &block.RowVersions{}, c.table.ReadSchema.Live(), c.layout, l)
		c.layout = l
	}
}

const maxPaddedValues = 1 << 18 // about 6 MB

// paddedRows returns how many rows of the given width may be padded with absent values at once.
func paddedRows(width int) int { return 1 + maxPaddedValues/max(width, 1) }
