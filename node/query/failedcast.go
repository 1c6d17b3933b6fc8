package query

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// A CAST that fails gives NULL. This file makes that an error in INSERT ... SELECT, where the NULL could replace
// a reading. The query gets a further column, which names the CAST that has made an item of its row NULL.

// withCastCheck returns q with that column in each branch. It returns nil if no item has a CAST.
func withCastCheck(q *sql.Select) *sql.Select {
	checked, hasCast := appendCastCheck(q)
	if !hasCast {
		return nil
	}
	return checked
}

func appendCastCheck(q *sql.Select) (_ *sql.Select, hasCast bool) {
	q = new(*q)
	if len(q.Unions) > 0 {
		q.Unions = slices.Clone(q.Unions)
		for i, u := range q.Unions {
			branch, found := appendCastCheck(u.Query)
			q.Unions[i].Query, hasCast = branch, hasCast || found
		}
		return q, hasCast
	}

	var whens []sql.When
	for _, item := range q.Items {
		sql.Walk(item.Expr, func(e sql.Expr) bool {
			if call, ok := e.(*sql.Call); ok && call.Name == "cast" && len(call.Args) == 1 {
				failed := &sql.Binary{Op: sql.OpAnd, X: &sql.IsNull{X: call}, Y: &sql.IsNull{X: call.Args[0], Not: true}}
				name := col.Value{Type: col.TypeVarchar, Text: printable.Truncate(call.String(), maxCastTextBytes)}
				whens = append(whens, sql.When{
					Cond: &sql.Binary{Op: sql.OpAnd, X: &sql.IsNull{X: item.Expr}, Y: failed}, Result: &sql.Literal{Value: name},
				})
			}
			return isScalar(e) // an aggregate skips NULL, as in any query
		})
	}

	var check sql.Expr = &sql.Literal{}
	if len(whens) > 0 {
		check = &sql.Case{Whens: whens}
	}

	// FILL needs a value for each item with an aggregate.
	isFilled := false
	sql.Walk(check, func(e sql.Expr) bool {
		isFilled = isFilled || !isScalar(e)
		return true
	})
	if isFilled && q.Window != nil && len(q.Window.Values) > 0 {
		q.Window = new(*q.Window)
		q.Window.Values = append(slices.Clip(q.Window.Values), &sql.Literal{})
	}

	q.Items = append(slices.Clip(q.Items), sql.Item{Expr: check, Alias: "_failed_cast"})
	return q, len(whens) > 0
}

// isScalar reports whether the node e computes its value within one row.
func isScalar(e sql.Expr) bool {
	call, isCall := e.(*sql.Call)
	return !isCall || expr.Lookup(call.Name) == nil || expr.Lookup(call.Name).Kind == expr.KindScalar
}

// maxCastTextBytes bounds the text of a CAST in an error.
const maxCastTextBytes = 80

// checkCasts returns an error if the last column of b names a CAST for one of the rows.
func (w *resultWriter) checkCasts(b *exec.Batch, rows []timedRow) error {
	failures := &b.Columns[len(b.Columns)-1]
	for _, row := range rows {
		if cast := failures.Value(row.index); !cast.IsNull() {
			return &sql.Error{Code: errcode.Value, Text: fmt.Sprintf("Value out of range: %s cannot convert the value at %s: "+
				"choose a wider type, omit such rows with WHERE, or give them a value with COALESCE",
				cast.Text, w.precision.Time(row.ts).UTC().Format(time.RFC3339Nano))}
		}
	}
	return nil
}
