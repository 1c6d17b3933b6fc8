package vnode

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file has two subjects. The first is the versions of rows and values, with their encoding. A
// cell is the value of one column in one row; it is older than its row if a later write omitted
// that column. The second is sparseRows, which holds the rows of an insert that names only some
// columns.

// version identifies the write that a value comes from. If two values have the same table,
// timestamp and column, the larger version wins. So a row does not depend on the order in which
// its writes arrive or are merged.
type version struct {
	hlcTime hlc.Timestamp
	origin  id.Cluster
}

// absent is the version of a value that was never written. It reads as NULL, and hides nothing.
var absent version

func (v version) newerThan(o version) bool {
	return v.hlcTime > o.hlcTime || v.hlcTime == o.hlcTime && v.origin > o.origin
}

// max returns the newer version.
func (v version) max(o version) version {
	if o.newerThan(v) {
		return o
	}
	return v
}

// versionOf returns the newest version in a block. It applies to every row, unless the block
// stores a version for each row.
func versionOf(b *store.Block) version { return version{b.HLCTime, b.Origin} }

// rowVersions holds the versions of a batch of rows. A row has the version of its newest write.
type rowVersions struct {
	all      version // the version of every row, if hlcTimes is empty
	hlcTimes []int64 // hlc.Timestamp
	origins  []int64 // id.Cluster
	// cells[j] holds the version of each value of column j. It is empty or missing if every
	// value of the column has the version of its row.
	cells [][]version
}

func (s *rowVersions) reset() {
	s.hlcTimes, s.origins, s.cells = s.hlcTimes[:0], s.origins[:0], s.cells[:0]
}

// at returns the version of a row.
func (s *rowVersions) at(row int) version {
	if len(s.hlcTimes) == 0 {
		return s.all
	}
	return version{hlcTime: hlc.Timestamp(s.hlcTimes[row]), origin: id.Cluster(s.origins[row])}
}

// column returns cells[j], or nil if it is missing.
func (s *rowVersions) column(j int) []version {
	if j < len(s.cells) {
		return s.cells[j]
	}
	return nil
}

// cell returns the version of a value.
func (s *rowVersions) cell(j, row int) version {
	if own := s.column(j); len(own) > 0 {
		return own[row]
	}
	return s.at(row)
}

// complete reports whether a row was last written as a whole.
func (s *rowVersions) complete(row int) bool {
	for _, own := range s.cells {
		if len(own) > 0 && own[row] != s.at(row) {
			return false
		}
	}
	return true
}

// ensureCells extends cells[j] to the given number of rows and returns it. Each new element gets the
// version of its row.
func (s *rowVersions) ensureCells(j, rows int) []version {
	for len(s.cells) <= j {
		s.cells = slices.Grow(s.cells, 1)[:len(s.cells)+1]
		s.cells[len(s.cells)-1] = s.cells[len(s.cells)-1][:0] // reuse its memory
	}
	for row := len(s.cells[j]); row < rows; row++ {
		s.cells[j] = append(s.cells[j], s.at(row))
	}
	return s.cells[j]
}

// add appends a row that was written as a whole.
func (s *rowVersions) add(v version) {
	s.hlcTimes, s.origins = append(s.hlcTimes, int64(v.hlcTime)), append(s.origins, int64(v.origin))
	for j, own := range s.cells {
		if len(own) > 0 {
			s.cells[j] = append(own, v)
		}
	}
}

// append appends rows [lo, hi) of src.
func (s *rowVersions) append(src *rowVersions, lo, hi int) {
	at := len(s.hlcTimes)
	if len(src.hlcTimes) > 0 && len(s.cells) == 0 {
		s.hlcTimes, s.origins = append(s.hlcTimes, src.hlcTimes[lo:hi]...), append(s.origins, src.origins[lo:hi]...)
	} else {
		for row := lo; row < hi; row++ {
			s.add(src.at(row))
		}
	}
	for j, own := range src.cells {
		if len(own) > 0 {
			copy(s.ensureCells(j, len(s.hlcTimes))[at:], own[lo:hi])
		}
	}
}

// slice returns the versions of rows [lo, hi) in their most compact form. part.all is the newest
// of them, and oldest is a lower bound of the values' HLC timestamps.
func (s *rowVersions) slice(lo, hi int) (part rowVersions, oldest hlc.Timestamp) {
	part.all, oldest = s.at(lo), s.at(lo).hlcTime
	for row := lo + 1; row < hi; row++ {
		if v := s.at(row); v != part.all {
			part.hlcTimes, part.origins, oldest = s.hlcTimes[lo:hi], s.origins[lo:hi], min(oldest, v.hlcTime)
			part.all = part.all.max(v)
		}
	}
	for j, own := range s.cells {
		for row := lo; row < min(hi, len(own)); row++ {
			if own[row] == s.at(row) {
				continue
			}
			if part.cells == nil {
				part.cells = make([][]version, len(s.cells))
			}
			if part.cells[j] = own[lo:hi]; own[row] != absent {
				oldest = min(oldest, own[row].hlcTime)
			}
		}
	}
	return part, oldest
}

// appendCells encodes the version of each value of a column as a delta from the version of its
// row. See docs/internals/format/block.md.
func (e *encoder) appendCells(dst []byte, s *rowVersions, j int) []byte {
	own := s.column(j)
	e.ints = resize(e.ints, 3*len(own))
	clear(e.ints)
	ages, counts, origins := thirds(e.ints)
	for row, v := range own {
		if of := s.at(row); v != absent {
			ages[row] = 1 + int64(of.hlcTime>>hlcShift-v.hlcTime>>hlcShift)
			counts[row] = int64((v.hlcTime ^ of.hlcTime) & (1<<hlcShift - 1))
			origins[row] = int64(v.origin ^ of.origin)
		}
	}
	return appendInts(appendInts(appendInts(dst, ages), counts), origins)
}

// cells decodes the output of appendCells. It replaces the row versions in own with those of the
// values.
func (b *blockDecoder) cells(d *unpack.Reader, own []version) {
	b.ints = resize(b.ints, 3*len(own))
	ages, counts, origins := thirds(b.ints)
	decodeInts(d, ages)
	decodeInts(d, counts)
	decodeInts(d, origins)
	for row, of := range own {
		if own[row] = absent; ages[row] != 0 {
			hlcTime := of.hlcTime - hlc.Timestamp(ages[row]-1)<<hlcShift
			own[row] = version{hlcTime ^ hlc.Timestamp(counts[row]), of.origin ^ id.Cluster(origins[row])}
		}
	}
}

func thirds(s []int64) (a, b, c []int64) {
	n := len(s) / 3
	return s[:n], s[n : 2*n], s[2*n:]
}

// sparseRows is a batch of rows with a subset of a schema's columns, in schema order. The other
// columns use no memory, so the cost of a statement does not depend on the width of the table. A
// column that a row does not name is absent, not NULL: an older value of it stays visible.
type sparseRows struct {
	rows    *sql.Rows
	indexes []int // ascending schema index of each column of rows; nil if all are present
	// omitted marks, for each column, the rows that omit it. It is nil if no row omits one.
	omitted []sql.Bitmap
}

// arrangeRows sorts the columns of rows into schema order, and checks their types and lengths. If
// rows already has all columns in order, it is used unchanged.
func arrangeRows(want []sql.Column, rows *sql.Rows) (sparseRows, error) {
	same := len(want) == len(rows.Columns)
	for i := range rows.Columns {
		same = same && rows.Columns[i].Name == want[i].Name && rows.Columns[i].Len() == rows.Len()
	}
	p := sparseRows{rows: rows}
	if !same {
		var err error
		if p, err = selectColumns(want, rows); err != nil {
			return p, err
		}
	}
	for i := range p.rows.Columns {
		if err := checkColumnValues(want[p.schemaIndex(i)], &p.rows.Columns[i], rows.Len()); err != nil {
			return p, err
		}
	}
	return p, nil
}

// selectColumns finds the schema index of each column that has values.
func selectColumns(want []sql.Column, rows *sql.Rows) (sparseRows, error) {
	type found struct{ place, column int }
	all := make([]found, 0, len(rows.Columns))
	next, seen := 0, sql.Bitmap(nil) // columns usually arrive in schema order
	for i := range rows.Columns {
		c := &rows.Columns[i]
		named := func(w sql.Column) bool { return w.Name == c.Name }
		at := slices.IndexFunc(want[next:], named)
		if at >= 0 {
			at += next
		} else if at = slices.IndexFunc(want[:next], named); at < 0 {
			return sparseRows{}, fmt.Errorf("%w: %s", ErrNoColumn, c.Name)
		}
		if next = at + 1; seen.Get(at) {
			return sparseRows{}, fmt.Errorf("column %s is specified twice: %w", c.Name, ErrBadStatement)
		}
		seen.Set(at)
		if c.Len() > 0 {
			all = append(all, found{at, i})
		}
	}
	slices.SortFunc(all, func(a, b found) int { return a.place - b.place })
	p := sparseRows{
		rows:    &sql.Rows{Timestamps: rows.Timestamps, Columns: make([]sql.Values, len(all))},
		indexes: make([]int, len(all)),
	}
	for i, f := range all {
		p.indexes[i], p.rows.Columns[i] = f.place, rows.Columns[f.column]
	}
	return p, nil
}

// schemaIndex returns the schema index of column i of p.rows.
func (p *sparseRows) schemaIndex(i int) int {
	if p.indexes == nil {
		return i
	}
	return p.indexes[i]
}

// column returns the values of the column with a schema index, or nil if p lacks it.
func (p *sparseRows) column(place int) *sql.Values {
	i, ok := place, true
	if p.indexes != nil {
		i, ok = slices.BinarySearch(p.indexes, place)
	}
	if !ok {
		return nil
	}
	return &p.rows.Columns[i]
}

// slice returns rows [from, to) of p, whose rows must all name the same columns. It copies them into
// the buffer memory, unless the range covers all of p.
func (p *sparseRows) slice(from, to int, memory *sql.Rows) sparseRows {
	if to-from == p.rows.Len() {
		return *p
	}
	memory.Columns = slices.Grow(memory.Columns[:0], len(p.rows.Columns))[:len(p.rows.Columns)]
	for i := range memory.Columns {
		memory.Columns[i].Column = p.rows.Columns[i].Column
	}
	memory.Reset()
	memory.Append(p.rows, from, to)
	return sparseRows{rows: memory, indexes: p.indexes}
}

// isPartial reports whether p has fewer than the given number of columns.
func (p *sparseRows) isPartial(columns int) bool { return len(p.rows.Columns) < columns }

// isAbsent reports whether a row omits column i of p.rows.
func (p *sparseRows) isAbsent(i, row int) bool {
	return p.omitted != nil && p.omitted[i].Get(row)
}

// appendUnless appends a bitmap with one bit for each of the schema's columns. A bit is clear if p
// has the column and is returns true for it, and set otherwise.
func (p *sparseRows) appendUnless(dst []byte, columns int, is func(*sql.Values) bool) []byte {
	at := len(dst)
	for i := 0; i < columns; i += 8 {
		dst = append(dst, byte(1<<min(8, columns-i)-1))
	}
	for i := range p.rows.Columns {
		if place := p.schemaIndex(i); is(&p.rows.Columns[i]) {
			dst[at+place/8] &^= 1 << (place & 7)
		}
	}
	return dst
}

// absentVersions returns versions that mark the absent values of rows [from, to). It returns nil if
// p.omitted is nil.
func (p *sparseRows) absentVersions(from, to int) *rowVersions {
	if p.omitted == nil {
		return nil
	}
	s := &rowVersions{all: version{hlcTime: 1}} // arbitrary: a block stores only the differences from it
	for i := range p.omitted {
		for row := from; row < to; row++ {
			if p.isAbsent(i, row) {
				s.ensureCells(i, to-from)[row-from] = absent
			}
		}
	}
	return s
}

// sortByTime sorts the rows into strictly ascending time order. It merges rows with equal timestamps:
// for each column, the last row that names it wins.
func (p *sparseRows) sortByTime() {
	times, ordered := p.rows.Timestamps, true
	for i := 1; i < len(times); i++ {
		ordered = ordered && times[i-1] < times[i]
	}
	if ordered {
		return
	}
	order := make([]int, len(times))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Or(cmp.Compare(times[a], times[b]), a-b) })
	sorted := &sql.Rows{Timestamps: slices.Compact(slices.Sorted(slices.Values(times))), Columns: make([]sql.Values, len(p.rows.Columns))}
	for j := range sorted.Columns {
		c, from := &sorted.Columns[j], &p.rows.Columns[j]
		c.Column = from.Column
		var omitted sql.Bitmap
		for lo, hi := 0, 0; lo < len(order); lo = hi {
			row := order[lo]
			for ; hi < len(order) && times[order[hi]] == times[row]; hi++ {
				if !p.isAbsent(j, order[hi]) {
					row = order[hi]
				}
			}
			if p.isAbsent(j, row) {
				omitted.Set(c.Len())
			}
			c.Append(from, row, row+1)
		}
		if p.omitted != nil {
			p.omitted[j] = omitted
		}
	}
	p.rows = sorted
}

// Joining rows that name different columns pads them with NULLs. concatRows allows freeNulls of
// them, plus nullsPerValue for each value that is present.
const (
	freeNulls     = 1 << 16
	nullsPerValue = 16
)

// concatRows concatenates the rows of list, using the union of their columns. It returns ErrTooLarge
// if that needs too many NULLs.
func concatRows(list []sparseRows, live []sql.Column) (sparseRows, error) {
	if len(list) == 1 {
		return list[0], nil
	}
	named := make([]bool, len(live))
	rows, values := 0, 0
	for i := range list {
		for c := range list[i].rows.Columns {
			named[list[i].schemaIndex(c)] = true
		}
		rows += list[i].rows.Len()
		values += list[i].rows.Len() * len(list[i].rows.Columns)
	}
	var places []int
	var columns []sql.Column
	for at, is := range named {
		if is {
			places, columns = append(places, at), append(columns, live[at])
		}
	}
	if nulls := rows*len(places) - values; nulls > freeNulls+nullsPerValue*values {
		return sparseRows{}, fmt.Errorf("%w: %d rows use different column lists, with %d columns in total; send them in several statements", ErrTooLarge, rows, len(places))
	}
	all, omitted := sql.NewRows(columns, rows), make([]sql.Bitmap, len(columns))
	for p := range list {
		from := &list[p]
		n := from.rows.Len()
		all.Timestamps = append(all.Timestamps, from.rows.Timestamps...)
		for i, at := range places {
			if c := from.column(at); c != nil {
				all.Columns[i].Append(c, 0, n)
				continue
			}
			all.Columns[i].AppendNulls(n)
			for row := all.Len() - n; row < all.Len(); row++ {
				omitted[i].Set(row)
			}
		}
	}
	return sparseRows{rows: all, indexes: places, omitted: omitted}, nil
}

// omitNulls makes every NULL absent, so that it overwrites nothing.
func (p *sparseRows) omitNulls() {
	p.omitted = make([]sql.Bitmap, len(p.rows.Columns))
	for i := range p.omitted {
		p.omitted[i] = p.rows.Columns[i].Nulls
	}
}
