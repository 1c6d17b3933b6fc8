package exec

import (
	"context"
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file has the operators that stream rows and keep their order.

// Values returns the rows of b.
func Values(b *Batch) *Node {
	columns := make([]col.Column, len(b.Columns))
	for i := range columns {
		columns[i] = b.Columns[i].Column
	}
	return NewNode("Values", columns, func(_ context.Context, _ *alloc.Allocator, emit Emit) error { return emit(b) })
}

// ColumnsOf returns the types of expressions.
func ColumnsOf(exprs []*expr.Expr) []col.Column {
	columns := make([]col.Column, len(exprs))
	for i, e := range exprs {
		columns[i] = e.Column
	}
	return columns
}

// evalWidth returns the bytes that the expressions need for each row. It ignores nil expressions.
func evalWidth(exprs ...*expr.Expr) (width int) {
	for _, e := range exprs {
		if e != nil {
			width += max(e.RowBytes(), expr.Width(e.Column))
		}
	}
	return width
}

// eval sets out to the values of exprs. out then shares memory with in and with the expressions.
func eval(out *Batch, exprs []*expr.Expr, in *Batch) *Batch {
	out.Columns, out.Rows = out.Columns[:0], in.Rows
	for _, e := range exprs {
		out.Columns = append(out.Columns, *e.Eval(in))
	}
	return out
}

// Project evaluates expressions for each row.
func Project(in *Node, exprs []*expr.Expr) *Node {
	return NewNode("Project", ColumnsOf(exprs), func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		out := NewBatch(m, ColumnsOf(exprs))
		return runInSteps(ctx, m, in, evalWidth(exprs...), func(b *Batch) error { return emit(eval(out, exprs, b)) })
	}, in)
}

// Pick returns the given columns of its input. A column may be repeated.
func Pick(in *Node, indexes []int) *Node {
	if slices.Equal(indexes, Indexes(0, len(in.Columns))) {
		return in
	}
	columns := pick(in.Columns, indexes)
	return NewNode("Pick columns", columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		out := NewBatch(m, columns)
		return runInSteps(ctx, m, in, RowWidth(columns), func(b *Batch) error {
			for i, at := range indexes {
				out.Columns[i] = b.Columns[at]
			}
			out.Rows = b.Rows
			return emit(out)
		})
	}, in)
}

// selection reduces batches to some of their rows. It reuses its buffers.
type selection struct {
	memory *alloc.Allocator
	rows   []int32 // in ascending order
	out    *Batch
}

func newSelection(m *alloc.Allocator, columns []col.Column) *selection {
	return &selection{memory: m, out: NewBatch(m, columns)}
}

// reset empties s.rows, and makes room in it for all rows of b.
func (s *selection) reset(b *Batch) { s.rows = alloc.Grow(s.memory, s.rows[:0], b.Rows) }

// of returns the selected rows of b.
func (s *selection) of(b *Batch) *Batch {
	if len(s.rows) == b.Rows {
		return b
	}
	Reset(s.out)
	for i := range s.out.Columns {
		expr.Gather(&s.out.Columns[i], &b.Columns[i], s.rows)
	}
	s.out.Rows = len(s.rows)
	return s.out
}

// filter selects and returns the rows of b for which condition is true.
func (s *selection) filter(b *Batch, condition *expr.Expr) *Batch {
	s.reset(b)
	s.rows = condition.Matches(b, s.rows)
	return s.of(b)
}

// Filter returns the rows for which condition is true.
func Filter(in *Node, condition *expr.Expr) *Node {
	return NewNode("Filter", in.Columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		s := newSelection(m, in.Columns)
		return runInSteps(ctx, m, in, evalWidth(condition)+RowWidth(in.Columns), func(b *Batch) error {
			return emit(s.filter(b, condition))
		})
	}, in)
}

// Distinct returns the first of each set of equal rows.
func Distinct(in *Node) *Node {
	return NewNode("Distinct", in.Columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		s, all := newSelection(m, in.Columns), Indexes(0, len(in.Columns))
		seen, runs := newKeyTable(m, m, in.Columns), runFinder{memory: m}
		return in.Run(ctx, m, func(b *Batch) error {
			s.reset(b)
			bounds, next := runs.find(b, all), int32(seen.keys.Rows)
			for i, number := range seen.add(b, all, bounds[:len(bounds)-1]) {
				if number == next { // the key is new
					s.rows = append(s.rows, bounds[i])
					next++
				}
			}
			return emit(s.of(b))
		})
	}, in)
}

// Limit returns the partitions that partitions selects, and in each the rows that rows selects. The
// rows of a partition must be adjacent. Without keys, all rows are one partition. Limit stops its
// input as soon as no further row can be selected.
func Limit(in *Node, keys []int, partitions, rows sql.Limit) *Node {
	return NewNode("Limit", in.Columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		out, s := newBuilder(m, in.Columns, emit), splitter{memory: m, keys: keys}
		lastPartition, lastRow := partitions.Offset+partitions.Count, rows.Offset+rows.Count
		if len(keys) == 0 {
			lastPartition = min(lastPartition, 1)
		}

		var partition, seen uint64             // the current partition, counted from 1, and its rows so far
		errDone := errors.New("limit reached") // distinct from that of a Limit further up
		err := in.Run(ctx, m, func(b *Batch) error {
			return s.split(b, func(from, to int, begins bool) error {
				if begins {
					partition, seen = partition+1, 0
				}

				n := uint64(to - from)
				first, end := max(seen, rows.Offset), min(seen+n, lastRow)
				if partition > partitions.Offset && partition <= lastPartition && first < end {
					Append(out.Batch, b, from+int(first-seen), from+int(end-seen))
				}
				seen += n
				endsLastPartition := partition == lastPartition && seen >= lastRow
				if partition > lastPartition || endsLastPartition {
					return errDone
				}
				return out.added(0)
			})
		})
		if err != nil && !errors.Is(err, errDone) {
			return err
		}
		return out.flush()
	}, in)
}

// Union returns the rows of each input in turn, converted to the types of columns.
func Union(env *expr.Env, columns []col.Column, inputs ...*Node) *Node {
	return NewNode("Union", columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		out := NewBatch(m, columns)
		convert := func(b *Batch) error {
			Reset(out)
			for i, c := range columns {
				if b.Columns[i].Type == c.Type {
					out.Columns[i].Append(&b.Columns[i], 0, b.Rows)
					continue
				}
				for row := range b.Rows {
					out.Columns[i].AppendValue(expr.Convert(env, b.Columns[i].Value(row), c))
				}
			}
			out.Rows = b.Rows
			return emit(out)
		}
		for _, in := range inputs {
			if err := runInSteps(ctx, m, in, RowWidth(columns), convert); err != nil {
				return err
			}
		}
		return nil
	}, inputs...)
}

// SeriesCall is a call of a function such as DIFF, whose argument is a column of the input.
type SeriesCall struct {
	*expr.Series
	Input int
}

// Series appends a column for each call, and drops the rows for which no call has a result. The
// input must be sorted by keys and then by the column time.
func Series(in *Node, keys []int, time int, calls []SeriesCall) *Node {
	var added []col.Column
	for _, c := range calls {
		added = append(added, c.Column)
	}
	columns := slices.Concat(in.Columns, added)

	return NewNode("Series functions", columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		results, kept, s := NewBatch(m, added), newSelection(m, columns), splitter{memory: m, keys: keys}
		return runInSteps(ctx, m, in, 2*RowWidth(columns), func(b *Batch) error {
			Reset(results)
			keep := make([]bool, b.Rows)
			err := s.split(b, func(from, to int, begins bool) error {
				for i, c := range calls {
					if begins {
						c.Reset()
					}
					if err := c.Apply(&results.Columns[i], keep, b.Columns[time].Ints, &b.Columns[c.Input], from, to); err != nil {
						return err
					}
				}
				return nil
			})
			if err != nil {
				return err
			}

			kept.reset(b)
			for row, ok := range keep {
				if ok {
					kept.rows = append(kept.rows, int32(row))
				}
			}
			return emit(kept.of(&Batch{Columns: slices.Concat(b.Columns, results.Columns), Rows: b.Rows}))
		})
	}, in)
}
