package expr

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file evaluates an expression of one text column, such as UPPER(note) LIKE 'SEAL%', once for
// each dictionary code instead of once for each row (see col.Values.Codes). A tag has a single code.

// dependency identifies the inputs of an expression. A positive dependency is one text
// column, whose index is one less.
type dependency int

const (
	onNothing dependency = 0
	onRow     dependency = -1 // several columns, a column of another type, or RAND
)

func dependencyOn(index int, column col.Column) dependency {
	if isBytes(column.Type) {
		return dependency(index + 1)
	}
	return onRow
}

// with returns the dependency of an expression that has two parts.
func (d dependency) with(other dependency) dependency {
	switch {
	case d == onNothing:
		return other
	case other == onNothing, other == d:
		return d
	}
	return onRow
}

func (d dependency) textColumn() (index int, ok bool) { return int(d - 1), d > 0 }

// minCodedRows is the size of a batch from which it is worth looking at its codes.
const minCodedRows = 16

// perCode returns x, which depends only on the text column with the given index, in a form that uses
// the codes of that column. If such nodes are nested, only the outermost does so.
func (env *Env) perCode(x *Expr, index int) *Expr {
	if x.isConstant || x.isInput || x.unrounded != nil { // the exact values would be those of the dictionary
		return x
	}
	var dictionary, out *col.Values
	coded := *x
	coded.rowBytes += bufferBytes(x.Column)
	coded.eval = func(b *Batch) *col.Values {
		if b.only != nil || b.Rows < minCodedRows || !b.Columns[index].HasCodes() {
			return x.Eval(b)
		}
		v := &b.Columns[index]
		if out == nil {
			dictionary, out = env.newBuffer(v.Column), env.newBuffer(x.Column)
		}
		if !loadDictionary(dictionary, v) {
			return x.Eval(b)
		}
		out.Reset()
		Gather(out, x.Eval(&Batch{Rows: dictionary.Len(), only: dictionary}), v.Codes)
		if isBytes(out.Type) {
			out.Codes = append(alloc.Grow(out.Memory, out.Codes[:0], b.Rows), v.Codes...)
		}
		return out
	}
	return env.newExpr(coded)
}

// loadDictionary sets row i of dst to the value that has code i in v, or to an arbitrary one if there is
// none. It returns false instead if dst would be as long as v.
func loadDictionary(dst, v *col.Values) bool {
	var rows [1 + math.MaxUint8]int32
	n := 0
	for row, code := range v.Codes {
		rows[code] = int32(row)
		n = max(n, int(code)+1)
	}
	if n >= len(v.Codes) {
		return false
	}
	dst.Reset()
	Gather(dst, v, rows[:n])
	return true
}
