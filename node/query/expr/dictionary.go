package expr

import (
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
		if b.only != nil || !b.Columns[index].HasCodes() || b.Columns[index].Entries() >= b.Rows {
			return x.Eval(b)
		}
		v := &b.Columns[index]
		if out == nil {
			dictionary, out = env.newBuffer(v.Column), env.newBuffer(x.Column)
		}
		dictionary.LoadDictionary(v)
		results := x.Eval(&Batch{Rows: v.Entries(), only: dictionary})
		out.Reset()
		if !isBytes(out.Type) || len(results.Nulls) > 0 {
			Gather(out, results, v.Codes())
			return out
		}
		for entry := range v.Entries() {
			out.AppendBytes(results.Bytes(entry))
		}
		copy(out.MakeDictionary(b.Rows), v.Codes())
		return out
	}
	return env.newExpr(coded)
}
