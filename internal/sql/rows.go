package sql

import (
	"math"
	"slices"
)

// Rows is a batch of rows of one table, kept by column: what an INSERT is
// parsed into, what a block is encoded from and what a scan returns.
//
// Invariant: every column has as many values as there are timestamps. A NULL
// keeps its place in the value slices, so that row i is element i everywhere.
type Rows struct {
	Timestamps []int64  // the first column, in the precision of the database
	Columns    []Values // the others, in the order of the table
}

// NewRows makes an empty batch with these columns, the timestamp column not
// among them, and room for capacity rows of them (VARCHAR contents excepted).
func NewRows(columns []Column, capacity int) *Rows {
	r := &Rows{Timestamps: make([]int64, 0, capacity), Columns: make([]Values, len(columns))}
	for i, c := range columns {
		r.Columns[i] = Values{Column: c}
		r.Columns[i].grow(capacity)
	}
	return r
}

// Init empties r and gives it these columns, the timestamp column not among
// them. It reuses the memory of the columns that it had.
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

// Len is the number of rows.
func (r *Rows) Len() int { return len(r.Timestamps) }

// Reset empties r and keeps its columns and its memory.
func (r *Rows) Reset() {
	r.Timestamps = r.Timestamps[:0]
	for i := range r.Columns {
		r.Columns[i].Reset()
	}
}

// Append copies rows [from, to) of src, which has the same columns.
func (r *Rows) Append(src *Rows, from, to int) {
	r.Timestamps = append(r.Timestamps, src.Timestamps[from:to]...)
	for i := range r.Columns {
		r.Columns[i].Append(&src.Columns[i], from, to)
	}
}

// Values is one column of a batch. Which slice is in use follows from
// Type.Storage; the others stay empty.
type Values struct {
	Column
	Ints   []int64
	Floats []float64
	Ends   []uint32 // value i is Data[Ends[i-1]:Ends[i]], the first starts at 0
	Data   []byte
	Nulls  Bitmap // row i is NULL; empty while nothing is
}

// Len is the number of values, NULLs included.
func (v *Values) Len() int { return max(len(v.Ints), len(v.Floats), len(v.Ends)) }

// Bytes is value i of a column of StoreBytes. It is valid until v changes.
func (v *Values) Bytes(i int) []byte {
	var start uint32
	if i > 0 {
		start = v.Ends[i-1]
	}
	return v.Data[start:v.Ends[i]]
}

// Value is value i of any column.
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

// Append copies values [from, to) of src, a column of the same type.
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

// Bitmap is a set of row numbers. It is only as long as its largest member
// needs: what lies behind its end is not in it, so the empty set has no words.
type Bitmap []uint64

// Get reports whether row i is in the set.
func (b Bitmap) Get(i int) bool {
	word := i >> 6
	return word < len(b) && b[word]&(1<<(i&63)) != 0
}

// Set puts row i into the set.
func (b *Bitmap) Set(i int) {
	for i>>6 >= len(*b) {
		*b = append(*b, 0)
	}
	(*b)[i>>6] |= 1 << (i & 63)
}

// Batches is the rows of one INSERT. Tables of the same columns share a batch, so a row of each
// of many tables takes no more memory than many rows of one. The zero value is empty.
type Batches struct {
	all  []*batch // in use up to used; the others are memory
	used int
}

// batch is the rows for which a statement names the same columns of equal tables.
type batch struct {
	table []Column
	names []string // empty: all
	plan  []slot
	named []Column
	rows  Rows
}

// fewBatches is how many are searched for a table, and kept by Reset.
const fewBatches = 64

// Reset empties the batches and keeps their memory.
func (s *Batches) Reset() {
	for _, b := range s.all[:s.used] {
		b.names = nil // they would keep the whole statement
	}
	s.all, s.used = slices.Delete(s.all, min(len(s.all), fewBatches), len(s.all)), 0
}

// batchFor finds or begins the batch for these columns of a table.
func (s *Batches) batchFor(table []Column, names []string) (*batch, error) {
	for _, b := range s.all[max(0, s.used-fewBatches):s.used] {
		if &b.table[0] == &table[0] && len(b.table) == len(table) && slices.Equal(b.names, names) {
			return b, nil
		}
	}
	if s.used > 0 { // plain tables have columns of their own, which are often alike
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

// slot is where the values at one place of the groups go.
type slot struct {
	column *Column
	values *Values  // nil: the timestamp
	ints   *[]int64 // where integers go
	form   Storage
	stop   byte  // what follows the value: a comma, or the closing parenthesis
	single bool  // round to 32 bits
	limit  int   // bytes of a VARCHAR, -1 for all others
	min    int64 // of integers
	max    int64
}

// makePlan finds the column of every value of a group.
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
		b.plan[i].stop = ','
	}
	b.plan[len(b.plan)-1].stop = ')'
	return nil
}

func (b *batch) planNamed() error {
	table, rows := b.table, &b.rows
	places, err := placesOf(table, b.names)
	if err != nil {
		return err
	}
	b.named = b.named[:0]
	for _, i := range places {
		if i > 0 {
			b.named = append(b.named, table[i])
		}
	}
	rows.Init(b.named)
	at := 0
	for _, i := range places {
		if i == 0 {
			b.plan = append(b.plan, newSlot(&table[0], -1, rows))
			continue
		}
		b.plan = append(b.plan, newSlot(&table[i], at, rows))
		at++
	}
	return nil
}

// fewNames is how many names are looked up one by one: a map of all columns would
// cost more.
const fewNames = 16

// placesOf is where the columns of these names stand in a table. Each is there once,
// the timestamp among them.
func placesOf(table []Column, names []string) ([]int, error) {
	find := func(name string) int { return indexOf(table, name) }
	if len(names) > fewNames {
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
	places := make([]int, len(names))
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
			return nil, errorf(CodeColumnName, "Invalid column name: %s stands twice", name)
		}
		seen.Set(i)
		places[k] = i
	}
	if !seen.Get(0) {
		return nil, errorf(CodeColumnName, "Invalid column name: %s, the timestamp, must be among the columns", table[0].Name)
	}
	return places, nil
}

// newSlot is where the values of a column go: into column i of rows, or, if that is
// negative, into the timestamps.
func newSlot(c *Column, i int, rows *Rows) slot {
	info := &types[c.Type]
	sl := slot{column: c, form: info.storage, min: info.min, max: info.max, single: c.Type == TypeFloat, limit: -1}
	if c.Type == TypeUBigInt {
		sl.max = math.MaxInt64 // more takes the slow way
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
