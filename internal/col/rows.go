package col

import (
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
)

// This file defines the columnar form of rows that the parser, the storage engine and queries
// share. None of these types has a lock.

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
	if missing := len(columns) - len(r.Columns); missing > 0 {
		r.Columns = append(r.Columns, make([]Values, missing)...)
	}
	r.Columns = r.Columns[:len(columns)]
	for i, c := range columns {
		r.Columns[i].Column = c
		r.Columns[i].Reset()
	}
}

// Len returns the number of rows.
func (r *Rows) Len() int { return len(r.Timestamps) }

// Size returns the bytes that the columns and timestamps of r occupy.
func (r *Rows) Size() int64 {
	bytes := alloc.Size[int64](cap(r.Timestamps)) + alloc.Size[Values](len(r.Columns))
	for i := range r.Columns {
		bytes += r.Columns[i].Size()
	}
	return bytes
}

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
	Nulls  Bitmap // the rows that are NULL; empty if there are none

	// These fields hold texts, plain or as a dictionary; see texts.go.
	ends  []uint32 // entry i is data[ends[i-1]:ends[i]]; entry 0 starts at 0
	data  []byte
	codes []uint8 // row i has entry codes[i]; if it is empty, row i has entry i

	// Memory, if set, allocates the slices. They must then grow only through it, or through the
	// methods of Values, which panic as package alloc describes.
	Memory *alloc.Allocator
}

// Len returns the number of values, including NULLs.
func (v *Values) Len() int {
	if v.HasCodes() {
		return len(v.codes)
	}
	return max(len(v.Ints), len(v.Floats), len(v.ends))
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

// AppendInt appends a value to a column of StoreInts.
func (v *Values) AppendInt(n int64) { v.Ints = append(alloc.Grow(v.Memory, v.Ints, 1), n) }

// AppendFloat appends a value to a column of StoreFloats.
func (v *Values) AppendFloat(f float64) { v.Floats = append(alloc.Grow(v.Memory, v.Floats, 1), f) }

// appendNullBits marks the next rows of v as NULL where the rows [from, to) are in nulls. It copies up to
// a word at a time.
func (v *Values) appendNullBits(nulls Bitmap, from, to int) {
	to = min(to, 64*len(nulls))
	for at := v.Len(); from < to; {
		n := min(64-from&63, 64-at&63, to-from)
		if word := nulls[from>>6] >> (from & 63) & (1<<n - 1); word != 0 {
			v.SetNull(at + bits.TrailingZeros64(word)) // grows the bitmap
			v.Nulls[at>>6] |= word << (at & 63)
		}
		from += n
		at += n
	}
}

// SetNull adds a row to v.Nulls.
func (v *Values) SetNull(row int) {
	if row < len(v.codes) {
		v.expand()
	}
	v.Nulls = alloc.Grow(v.Memory, v.Nulls, row>>6+1-len(v.Nulls))
	v.Nulls.Set(row)
}

// AppendNull appends a NULL.
func (v *Values) AppendNull() {
	v.SetNull(v.Len())
	switch v.Type.Storage() {
	case StoreInts:
		v.Ints = append(alloc.Grow(v.Memory, v.Ints, 1), 0)
	case StoreFloats:
		v.Floats = append(alloc.Grow(v.Memory, v.Floats, 1), 0)
	default:
		v.Expand()
		v.ends = append(alloc.Grow(v.Memory, v.ends, 1), uint32(len(v.data)))
	}
}

// AppendNulls appends n NULLs.
func (v *Values) AppendNulls(n int) {
	for at, end := v.Len(), v.Len()+n; at < end; {
		count := min(64-at&63, end-at)
		v.SetNull(at) // grows the bitmap
		v.Nulls[at>>6] |= (1<<count - 1) << (at & 63)
		at += count
	}
	switch v.Type.Storage() {
	case StoreInts:
		clear(alloc.Extend(v.Memory, &v.Ints, n))
	case StoreFloats:
		clear(alloc.Extend(v.Memory, &v.Floats, n))
	default:
		v.Expand()
		ends := alloc.Extend(v.Memory, &v.ends, n)
		for i := range ends {
			ends[i] = uint32(len(v.data))
		}
	}
}

// AppendValue appends a value of the column's own type, or a NULL.
func (v *Values) AppendValue(x Value) {
	switch {
	case x.IsNull():
		v.AppendNull()
	case v.Type.Storage() == StoreInts:
		v.Ints = append(alloc.Grow(v.Memory, v.Ints, 1), x.Int)
	case v.Type.Storage() == StoreFloats:
		v.Floats = append(alloc.Grow(v.Memory, v.Floats, 1), x.Float)
	default:
		v.AppendText(x.Text)
	}
}

// Append appends values [from, to) of src, which must have the same type.
func (v *Values) Append(src *Values, from, to int) {
	if len(src.Nulls) > 0 {
		v.appendNullBits(src.Nulls, from, to)
	}
	switch v.Type.Storage() {
	case StoreInts:
		v.Ints = append(alloc.Grow(v.Memory, v.Ints, to-from), src.Ints[from:to]...)
	case StoreFloats:
		v.Floats = append(alloc.Grow(v.Memory, v.Floats, to-from), src.Floats[from:to]...)
	case StoreBytes:
		v.appendTexts(src, from, to)
	default:
		v.AppendNulls(to - from)
	}
}

// Reset empties v and keeps its column and its memory.
func (v *Values) Reset() {
	v.Ints, v.Floats, v.ends, v.data = v.Ints[:0], v.Floats[:0], v.ends[:0], v.data[:0]
	v.Nulls, v.codes = v.Nulls[:0], v.codes[:0]
}

// PlainBytes returns the size of the values of v without a dictionary, as in a message.
func (v *Values) PlainBytes() int64 {
	return 8*int64(len(v.Ints)+len(v.Floats)+len(v.Nulls)) + 4*int64(max(len(v.ends), len(v.codes))) + int64(v.TextBytes())
}

// Size returns the bytes that the slices of v occupy.
func (v *Values) Size() int64 {
	return 8*int64(cap(v.Ints)+cap(v.Floats)+cap(v.Nulls)) + 4*int64(cap(v.ends)) + int64(cap(v.data)+cap(v.codes))
}

func (v *Values) grow(capacity int) {
	switch v.Type.Storage() {
	case StoreInts:
		v.Ints = make([]int64, 0, capacity)
	case StoreFloats:
		v.Floats = make([]float64, 0, capacity)
	case StoreBytes:
		v.ends = make([]uint32, 0, capacity)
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
