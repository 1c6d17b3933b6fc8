package sql

import (
	"math"
	"slices"
)

// This file has two subjects. Rows, Values and Bitmap are the columnar form of rows that other
// packages share. Batches holds the Rows of one INSERT, each with a plan that maps the positions in
// a value group, (v, ...), to columns; insert.go fills them. None of these types has a lock.

// Rows is a columnar batch of rows of one table. It is the result of parsing an INSERT, the input
// of block encoding and the output of a scan.
//
// Invariant: every column has as many values as there are timestamps. A NULL occupies an element
// of the value slice, so row i is at index i in every column.
type Rows struct {
	Timestamps []int64  // the first column, in the precision of the database
	Columns    []Values // the remaining columns, in table order
}

// NewRows returns an empty batch with the given columns, which exclude the timestamp column. It
// preallocates capacity rows, except for the contents of variable-length values.
func NewRows(columns []Column, capacity int) *Rows {
	r := &Rows{Timestamps: make([]int64, 0, capacity), Columns: make([]Values, len(columns))}
	for i, c := range columns {
		r.Columns[i] = Values{Column: c}
		r.Columns[i].grow(capacity)
	}
	return r
}

// Init empties r and sets its columns, which exclude the timestamp column. It reuses the buffers
// of the previous columns.
func (r *Rows) Init(columns []Column) {
	r.Timestamps = r.Timestamps[:0]
	for len(r.Columns) < len(columns) {
		r.Columns = append(r.Columns, Values{})
	}
	r.Columns = r.Columns[:len(columns)]
	for i, c := range columns {
		r.Columns[i].Column = c
		r.Columns[i].Reset()
	}
}

// Len returns the number of rows.
func (r *Rows) Len() int { return len(r.Timestamps) }

// Reset empties r and keeps its columns and its memory.
func (r *Rows) Reset() {
	r.Timestamps = r.Timestamps[:0]
	for i := range r.Columns {
		r.Columns[i].Reset()
	}
}

// Append appends rows [from, to) of src, which must have the same columns.
func (r *Rows) Append(src *Rows, from, to int) {
	r.Timestamps = append(r.Timestamps, src.Timestamps[from:to]...)
	for i := range r.Columns {
		r.Columns[i].Append(&src.Columns[i], from, to)
	}
}

// Values is one column of a batch. Type.Storage determines which slices hold the values; the
// others stay empty.
type Values struct {
	Column
	Ints   []int64
	Floats []float64
	Ends   []uint32 // value i is Data[Ends[i-1]:Ends[i]]; value 0 starts at 0
	Data   []byte
	Nulls  Bitmap // the rows that are NULL; empty if there are none
}

// Len returns the number of values, including NULLs.
func (v *Values) Len() int { return max(len(v.Ints), len(v.Floats), len(v.Ends)) }

// Bytes returns value i of a StoreBytes column. The slice is valid until v is modified.
func (v *Values) Bytes(i int) []byte {
	var start uint32
	if i > 0 {
		start = v.Ends[i-1]
	}
	return v.Data[start:v.Ends[i]]
}

// Value returns value i of a column of any type.
func (v *Values) Value(i int) Value {
	if v.Nulls.Get(i) {
		return Value{}
	}
	switch v.Type.Storage() {
	case StoreInts:
		return Value{Type: v.Type, Int: v.Ints[i]}
	case StoreFloats:
		return Value{Type: v.Type, Float: v.Floats[i]}
	case StoreBytes:
		return Value{Type: v.Type, Text: string(v.Bytes(i))}
	}
	return Value{}
}

// AppendBytes appends a value to a column of StoreBytes.
func (v *Values) AppendBytes(b []byte) {
	v.Data = append(v.Data, b...)
	v.Ends = append(v.Ends, uint32(len(v.Data)))
}

// AppendText appends a value to a column of StoreBytes.
func (v *Values) AppendText(s string) {
	v.Data = append(v.Data, s...)
	v.Ends = append(v.Ends, uint32(len(v.Data)))
}

// AppendNull appends a NULL.
func (v *Values) AppendNull() {
	v.Nulls.Set(v.Len())
	switch v.Type.Storage() {
	case StoreInts:
		v.Ints = append(v.Ints, 0)
	case StoreFloats:
		v.Floats = append(v.Floats, 0)
	default:
		v.Ends = append(v.Ends, uint32(len(v.Data)))
	}
}

// AppendNulls appends n NULLs.
func (v *Values) AppendNulls(n int) {
	for range n {
		v.AppendNull()
	}
}

// AppendValue appends a value of the column's own type, or a NULL.
func (v *Values) AppendValue(x Value) {
	switch {
	case x.IsNull():
		v.AppendNull()
	case v.Type.Storage() == StoreInts:
		v.Ints = append(v.Ints, x.Int)
	case v.Type.Storage() == StoreFloats:
		v.Floats = append(v.Floats, x.Float)
	default:
		v.AppendText(x.Text)
	}
}

// Append appends values [from, to) of src, which must have the same type.
func (v *Values) Append(src *Values, from, to int) {
	if len(src.Nulls) > 0 {
		at := v.Len()
		for i := from; i < to; i++ {
			if src.Nulls.Get(i) {
				v.Nulls.Set(at + i - from)
			}
		}
	}
	switch v.Type.Storage() {
	case StoreInts:
		v.Ints = append(v.Ints, src.Ints[from:to]...)
	case StoreFloats:
		v.Floats = append(v.Floats, src.Floats[from:to]...)
	case StoreBytes:
		for i := from; i < to; i++ {
			v.AppendBytes(src.Bytes(i))
		}
	default:
		v.AppendNulls(to - from)
	}
}

// Reset empties v and keeps its column and its memory.
func (v *Values) Reset() {
	v.Ints, v.Floats, v.Ends, v.Data = v.Ints[:0], v.Floats[:0], v.Ends[:0], v.Data[:0]
	v.Nulls = v.Nulls[:0]
}

func (v *Values) grow(capacity int) {
	switch v.Type.Storage() {
	case StoreInts:
		v.Ints = make([]int64, 0, capacity)
	case StoreFloats:
		v.Floats = make([]float64, 0, capacity)
	case StoreBytes:
		v.Ends = make([]uint32, 0, capacity)
	}
}

// Bitmap is a set of row numbers. It grows only as far as its largest member requires. Rows past
// its end are not in the set, so the zero value is the empty set.
type Bitmap []uint64

// Get reports whether row i is in the set.
func (b Bitmap) Get(i int) bool {
	word := i >> 6
	return word < len(b) && b[word]&(1<<(i&63)) != 0
}

// Set adds row i to the set.
func (b *Bitmap) Set(i int) {
	for i>>6 >= len(*b) {
		*b = append(*b, 0)
	}
	(*b)[i>>6] |= 1 << (i & 63)
}

// Batches holds the rows of one INSERT. Tables with the same columns share a batch, so one row for
// each of many tables uses no more memory than many rows for one table. The zero value is empty
// and ready to use.
type Batches struct {
	all  []*batch // all[:used] are in use; the rest are kept for reuse
	used int
}

// batch holds the rows of tables that have the same schema and the same column list in the INSERT.
type batch struct {
	table []Column
	names []string // the INSERT's column list; empty means all columns
	plan  []slot
	named []Column
	rows  Rows
}

// maxCachedBatches is the number of recent batches that batchFor searches, and the number of batches
// that Reset keeps for reuse.
const maxCachedBatches = 64

// Reset empties the batches and keeps their memory.
func (s *Batches) Reset() {
	for _, b := range s.all[:s.used] {
		b.names = nil // the names would keep the statement text alive
	}
	s.all, s.used = slices.Delete(s.all, min(len(s.all), maxCachedBatches), len(s.all)), 0
}

// batchFor returns the batch for the named columns of table, and starts a new one if necessary.
func (s *Batches) batchFor(table []Column, names []string) (*batch, error) {
	for _, b := range s.all[max(0, s.used-maxCachedBatches):s.used] {
		if &b.table[0] == &table[0] && len(b.table) == len(table) && slices.Equal(b.names, names) {
			return b, nil
		}
	}
	if s.used > 0 { // normal tables do not share a column slice, but often have equal columns
		if b := s.all[s.used-1]; slices.Equal(b.names, names) && slices.Equal(b.table, table) {
			return b, nil
		}
	}
	if s.used == len(s.all) {
		s.all = append(s.all, &batch{})
	}
	b := s.all[s.used]
	b.table, b.names = table, names
	s.used++
	return b, b.makePlan()
}

// slot is the destination of the values at one position in the value groups of an INSERT.
type slot struct {
	column    *Column
	values    *Values  // nil for the timestamp column
	ints      *[]int64 // destination of integer values
	storage   Storage
	delim     byte  // the delimiter after the value: a comma or the closing parenthesis
	isFloat32 bool  // round to 32 bits
	limit     int   // maximum length of a VARCHAR in bytes; -1 for other types
	min       int64 // min and max bound integer values
	max       int64
}

// makePlan initializes b.rows and builds one slot for each position in a value group.
func (b *batch) makePlan() error {
	table, rows := b.table, &b.rows
	b.plan = slices.Grow(b.plan[:0], max(len(b.names), 1))
	if len(b.names) == 0 {
		b.plan = slices.Grow(b.plan, len(table))
		rows.Init(table[1:])
		for i := range table {
			b.plan = append(b.plan, newSlot(&table[i], i-1, rows))
		}
	} else if err := b.planNamed(); err != nil {
		return err
	}
	for i := range b.plan {
		b.plan[i].delim = ','
	}
	b.plan[len(b.plan)-1].delim = ')'
	return nil
}

// planNamed builds the slots for an INSERT that has a column list.
func (b *batch) planNamed() error {
	table, rows := b.table, &b.rows
	indexes, err := columnIndexes(table, b.names)
	if err != nil {
		return err
	}
	b.named = b.named[:0]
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
func columnIndexes(table []Column, names []string) ([]int, error) {
	find := func(name string) int { return indexOf(table, name) }
	if len(names) > maxLinearNames {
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
	seen := make(Bitmap, (len(table)+63)/64)
	for k, name := range names {
		i := find(name)
		if i < 0 && name == "tbname" {
			return nil, errorf(CodeNotSupported, "INSERT with tbname among the columns is not supported in this version: write INSERT INTO child USING st TAGS (...)")
		}
		if i < 0 {
			return nil, errorf(CodeColumnName, "Invalid column name: %s", name)
		}
		if seen.Get(i) {
			return nil, errorf(CodeColumnName, "Invalid column name: %s appears twice", name)
		}
		seen.Set(i)
		indexes[k] = i
	}
	if !seen.Get(0) {
		return nil, errorf(CodeColumnName, "Invalid column name: %s, the timestamp, must be among the columns", table[0].Name)
	}
	return indexes, nil
}

// newSlot returns a slot that stores the values of c in column i of rows, or in the timestamps if
// i is negative.
func newSlot(c *Column, i int, rows *Rows) slot {
	info := &types[c.Type]
	sl := slot{column: c, storage: info.storage, min: info.min, max: info.max, isFloat32: c.Type == TypeFloat, limit: -1}
	if c.Type == TypeUBigInt {
		sl.max = math.MaxInt64 // larger values take the slow path
	}
	if c.Type == TypeVarchar {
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
