package expr

import (
	"cmp"
	"math/bits"
	"slices"
	"unsafe"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file defines a compiled expression and the constructors of its nodes. Each node owns the
// buffer for its result, and reuses it for the next batch.

// Batch is the input of an expression. It may have rows without columns.
type Batch struct {
	Columns []col.Values
	Rows    int

	only *col.Values // if set, it stands for every column; see perCode
}

// Expr is a compiled scalar expression.
type Expr struct {
	Column col.Column // the type of the result; Length bounds a text

	eval       func(*Batch) *col.Values
	rowBytes   int
	mayMatch   blockFilter    // nil if block summaries cannot decide the condition
	times      *timeCondition // nil unless the condition compares a timestamp column with constants
	floatBound float64        // the result of bound for a computed float
	unrounded  *[]int128      // the exact values of the last evaluation, if exactArithmetic computes them

	isConstant bool
	value      col.Value // if isConstant
	isInput    bool
	index      int // in Batch.Columns, if isInput
}

// blockFilter implements Expr.MayMatch.
type blockFilter func(columns summaries, rows int) bool

// summaries returns the summary of a column of the batch, or nil if it is unknown.
type summaries = func(index int) *scan.ColumnSummary

// Eval returns one value for each row of b. The result is read-only, may be a column of b, and is
// valid until the next evaluation.
func (x *Expr) Eval(b *Batch) *col.Values { return x.eval(b) }

// Matches returns the rows of b for which x is true. x must come from CompileCondition. The result
// reuses buffer, which should have room for all rows.
func (x *Expr) Matches(b *Batch, buffer []int32) []int32 {
	v := x.Eval(b)
	rows, n := slices.Grow(buffer[:0], len(v.Ints))[:len(v.Ints)], 0
	for i, is := range v.Ints { // without a branch, which would often be mispredicted
		rows[n] = int32(i)
		n += int(bit(is != 0))
	}
	if len(v.Nulls) == 0 {
		return rows[:n]
	}
	return slices.DeleteFunc(rows[:n], func(row int32) bool { return v.Nulls.Get(int(row)) })
}

// Constant returns the value of x, if x was folded into a constant.
func (x *Expr) Constant() (col.Value, bool) { return x.value, x.isConstant }

// RowBytes returns the size of the buffers of x for each row, from which the caller chooses a batch size.
func (x *Expr) RowBytes() int { return x.rowBytes }

// MayMatch returns false if no row of a block can satisfy the condition x. columns returns the
// block's summary for a column of the batch, or nil if it is unknown.
func (x *Expr) MayMatch(columns func(index int) *scan.ColumnSummary, rows int) bool {
	if x.isConstant {
		return x.value.Int != 0
	}
	return x.mayMatch == nil || x.mayMatch(columns, rows)
}

// bufferBytes returns the bytes per row of a buffer, whose capacity may be twice its length.
func bufferBytes(c col.Column) int { return 2 * Width(c) }

// Go allocates closures and stack frames itself, and does not tell their size.
const (
	closureBytes = 128  // the functions of a node
	frameBytes   = 1024 // one level of recursion into an expression
)

// newExpr allocates a node.
func (env *Env) newExpr(x Expr) *Expr {
	env.Memory.Charge(closureBytes + int64(len(x.value.Text)))
	return alloc.New(env.Memory, x)
}

// newBuffer allocates the buffer for the result of a node.
func (env *Env) newBuffer(column col.Column) *col.Values {
	return alloc.New(env.Memory, col.Values{Column: column, Memory: env.Memory})
}

// input returns the node that reads a column of the batch.
func (env *Env) input(index int, column col.Column) *Expr {
	return env.newExpr(Expr{Column: column, isInput: true, index: index, eval: func(b *Batch) *col.Values {
		if b.only != nil {
			return b.only
		}
		return &b.Columns[index]
	}})
}

// constant returns the node for v, which is NULL or has the type of column.
func (env *Env) constant(v col.Value, column col.Column) *Expr {
	var out *col.Values // most constants are never evaluated
	return env.newExpr(Expr{Column: column, isConstant: true, value: v, rowBytes: bufferBytes(column), eval: func(b *Batch) *col.Values {
		if out == nil {
			out = env.newBuffer(column)
		}
		if out.Len() != b.Rows {
			out.Reset()
			Repeat(out, v, b.Rows)
		}
		return out
	}})
}

// literal returns a constant with the type and length of v.
func (env *Env) literal(v col.Value) *Expr {
	return env.constant(v, col.Column{Type: v.Type, Length: cmp.Or(v.Type.Width(), len(v.Text))})
}

// null returns a NULL of the given type.
func (env *Env) null(column col.Column) *Expr { return env.constant(col.Value{}, column) }

// kernel computes one value for each row of b into out, which is empty.
type kernel func(out *col.Values, b *Batch)

// maxFoldedBytes bounds a text that constant folding keeps. A longer one is computed during
// evaluation, because the planner compiles many expressions that it never evaluates.
const maxFoldedBytes = 1024

// node returns the node that runs k, which evaluates args. If there are arguments and all are
// constant, the result is folded into a constant.
func (env *Env) node(column col.Column, args []*Expr, k kernel) *Expr {
	rowBytes, foldable := bufferBytes(column), len(args) > 0
	floatBound := 0.0
	for _, arg := range args {
		floatBound = max(floatBound, arg.bound())
		rowBytes += arg.rowBytes
		foldable = foldable && arg.isConstant
	}
	if foldable {
		folded := col.Values{Column: column}
		if k(&folded, &Batch{Rows: 1}); folded.TextBytes() <= maxFoldedBytes {
			return env.constant(folded.Value(0), column)
		}
	}
	out := env.newBuffer(column)
	return env.newExpr(Expr{Column: column, rowBytes: rowBytes, floatBound: floatBound, eval: func(b *Batch) *col.Values {
		out.Reset()
		if env.isCancelled() {
			out.AppendNulls(b.Rows)
		} else {
			k(out, b)
		}
		return out
	}})
}

// valueFunc computes the result for one row from the values of the arguments. Their texts are valid
// only during the call, but the result may refer to them.
type valueFunc func(v []col.Value) col.Value

// bytesPerCancelCheck is the amount of text that a node processes between cancellation checks.
const bytesPerCancelCheck = 4096

// perValue returns a node that calls f for each row. It serves the operations that have no kernel
// of their own. A text that exceeds the length of column becomes NULL.
func (env *Env) perValue(column col.Column, args []*Expr, f valueFunc) *Expr {
	columns, row := alloc.Make[*col.Values](env.Memory, len(args)), alloc.Make[col.Value](env.Memory, len(args))
	limit := textBytes(column)
	return env.node(column, args, func(out *col.Values, b *Batch) {
		for j, arg := range args {
			row[j] = arg.value
			if !arg.isConstant {
				columns[j] = arg.Eval(b)
			}
		}

		work := 0
		for i := range b.Rows {
			for j, values := range columns {
				if values != nil {
					row[j] = borrow(values, i)
				}
				work += 1 + len(row[j].Text)
			}
			if work > bytesPerCancelCheck {
				work = 0
				if env.isCancelled() {
					break
				}
			}

			result := f(row)
			work += len(result.Text)
			if len(result.Text) > limit {
				result = col.Value{}
			}
			out.AppendValue(result)
		}

		// After a cancellation, rows are missing. The caller still expects a value for each row.
		clear(row)
		out.AppendNulls(b.Rows - out.Len())
	})
}

// borrow is like v.Value, but does not copy a text. The result is valid until v changes.
func borrow(v *col.Values, row int) col.Value {
	if !isBytes(v.Type) || v.Nulls.Get(row) {
		return v.Value(row)
	}
	return col.Value{Type: v.Type, Text: borrowText(v, row)}
}

// borrowText is like borrow, for a column of texts. It does not tell NULL from a text.
func borrowText(v *col.Values, row int) string {
	b := v.Bytes(row)
	return unsafe.String(unsafe.SliceData(b), len(b))
}

// strict is like perValue, but yields NULL without calling f if an argument is NULL.
func (env *Env) strict(column col.Column, args []*Expr, f valueFunc) *Expr {
	return env.perValue(column, args, func(v []col.Value) col.Value {
		for i := range v {
			if v[i].Type == col.TypeNull {
				return col.Value{}
			}
		}
		return f(v)
	})
}

// share returns the expression that build makes from x. build may use its argument many times, and
// x is still evaluated once. Otherwise each BETWEEN nested in another would double the cost.
func (env *Env) share(x *Expr, build func(x *Expr) (*Expr, error)) (*Expr, error) {
	if x.isConstant || x.isInput || x.timeSet() != nil { // these need no more than a few nodes
		return build(x)
	}
	var current *col.Values
	body, err := build(env.newExpr(Expr{
		Column:     x.Column,
		floatBound: x.floatBound,
		unrounded:  x.unrounded,
		eval:       func(*Batch) *col.Values { return current },
	}))
	if err != nil {
		return nil, err
	}
	return env.newExpr(Expr{
		Column:     body.Column,
		unrounded:  body.unrounded,
		rowBytes:   x.rowBytes + body.rowBytes,
		floatBound: body.bound(),
		eval: func(b *Batch) *col.Values {
			current = x.Eval(b)
			return body.Eval(b)
		},
	}), nil
}

// copyNulls sets out, which has a fixed-size type, to NULL in the rows where an argument is NULL.
func copyNulls(out *col.Values, args ...*col.Values) {
	for _, arg := range args {
		for i, word := range arg.Nulls {
			for ; word != 0; word &= word - 1 {
				setNull(out, i*64+bits.TrailingZeros64(word))
			}
		}
	}
}

// setNull replaces a value of a fixed-size type by NULL. Like AppendNull, it stores a zero.
func setNull(out *col.Values, row int) {
	out.SetNull(row)
	if len(out.Ints) > 0 {
		out.Ints[row] = 0
	} else {
		out.Floats[row] = 0
	}
}

// bit returns 1 for true and 0 for false. It compiles to code without a branch.
func bit(b bool) int64 {
	if b {
		return 1
	}
	return 0
}
