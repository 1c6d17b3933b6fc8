package exec

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file has the operations on batches that several operators share.

// batchBytes bounds the declared size of the batches that operators build.
const batchBytes = 1 << 20

// RowWidth returns the most bytes that a row of these columns takes.
func RowWidth(columns []col.Column) (width int) {
	for _, c := range columns {
		width += expr.Width(c)
	}
	return width
}

// batchRows returns the number of rows in a batch whose rows take up to width bytes each.
func batchRows(width int) int { return min(max(1, batchBytes/max(1, width)), scan.BatchRows) }

// NewBatch returns a batch without rows, which allocates from m.
func NewBatch(m *alloc.Allocator, columns []col.Column) *Batch {
	b := &Batch{Columns: alloc.Make[col.Values](m, len(columns))}
	for i, c := range columns {
		b.Columns[i].Column = c
		b.Columns[i].Memory = m
	}
	return b
}

// Reset empties b and keeps its memory.
func Reset(b *Batch) {
	for i := range b.Columns {
		b.Columns[i].Reset()
	}
	b.Rows = 0
}

// Append appends the rows [from, to) of src to dst.
func Append(dst, src *Batch, from, to int) {
	for i := range dst.Columns {
		dst.Columns[i].Append(&src.Columns[i], from, to)
	}
	dst.Rows += to - from
}

// appendRows appends the given rows of src to dst.
func appendRows(dst, src *Batch, rows []int32) {
	for i := range dst.Columns {
		expr.Gather(&dst.Columns[i], &src.Columns[i], rows)
	}
	dst.Rows += len(rows)
}

// keepRows reduces b to the given rows. It copies one column at a time, to limit its memory.
func keepRows(b *Batch, rows []int32) {
	for i := range b.Columns {
		kept := col.Values{Column: b.Columns[i].Column, Memory: b.Columns[i].Memory}
		expr.Gather(&kept, &b.Columns[i], rows)
		kept.Memory.Free(b.Columns[i].Size())
		b.Columns[i] = kept
	}
	b.Rows = len(rows)
}

// Bytes returns the size of the values in b.
func Bytes(b *Batch) (n int64) {
	for i := range b.Columns {
		n += b.Columns[i].PlainBytes()
	}
	return n
}

// rowBytes returns the size of the values in one row of b, or slightly more.
func rowBytes(b *Batch, row int) (n int64) {
	for i := range b.Columns {
		n += 9 // a number or an offset, and a bit for NULL
		if b.Columns[i].HasTexts() {
			n += int64(len(b.Columns[i].Bytes(row)))
		}
	}
	return n
}

// runInSteps runs in, and divides its batches for a consumer that needs width bytes for each row.
func runInSteps(ctx context.Context, m *alloc.Allocator, in *Node, width int, emit Emit) error {
	width += RowWidth(in.Columns)
	step, part := batchRows(width), NewBatch(m, in.Columns)
	return in.Run(ctx, m, func(b *Batch) error {
		if b.Rows <= step {
			return emit(b)
		}
		for from := 0; from < b.Rows; from += step {
			Reset(part)
			Append(part, b, from, min(from+step, b.Rows))
			if err := emit(part); err != nil {
				return err
			}
		}
		return nil
	})
}

// builder collects the output of an operator, and emits it in batches of a bounded size.
type builder struct {
	*Batch
	maxRows int
	emit    Emit
}

func newBuilder(m *alloc.Allocator, columns []col.Column, emit Emit) *builder {
	return &builder{Batch: NewBatch(m, columns), maxRows: batchRows(RowWidth(columns)), emit: emit}
}

// flush emits the collected rows.
func (b *builder) flush() error {
	defer Reset(b.Batch)
	return b.emit(b.Batch)
}

// added records that n values were appended to every column, and emits the batch if it is full.
func (b *builder) added(n int) error {
	b.Rows += n
	if b.Rows < b.maxRows {
		return nil
	}
	return b.flush()
}

// appendKey appends an encoding of some columns of a row. Encodings sort like their values.
func appendKey(m *alloc.Allocator, dst []byte, b *Batch, columns []int, row int) []byte {
	for _, c := range columns {
		dst = expr.AppendKey(m, dst, &b.Columns[c], row)
	}
	return dst
}

// Indexes returns the n integers that begin with first.
func Indexes(first, n int) []int {
	list := make([]int, n)
	for i := range list {
		list[i] = first + i
	}
	return list
}

// pick returns the elements of list at the given indexes.
func pick[T any, I int | int32](list []T, indexes []I) []T {
	picked := make([]T, len(indexes))
	for i, at := range indexes {
		picked[i] = list[at]
	}
	return picked
}

// keep is like pick for a list that came from m, and frees that list.
func keep[T any](m *alloc.Allocator, list []T, indexes []int32) []T {
	m.Charge(alloc.Size[T](len(indexes)))
	defer alloc.Drop(m, list)
	return pick(list, indexes)
}
