package query

import (
	"cmp"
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

// A conversion that fails gives NULL. This file makes that an error in INSERT ... SELECT, where the NULL could replace
// a reading. The query gets a last column, which names an item of its row that a failed conversion has made NULL.
//
// Aggregates skip such a NULL, as in any query. So does a grouping by a converted value, because the column cannot
// refer to the value before its conversion. The planner then refuses the column, and the query runs without it.

const checkColumn = "_failed_conversion"

// withCastCheck returns a copy of q with that column in each branch. canFail is false if the column is always NULL.
func withCastCheck(q *sql.Select) (_ *sql.Select, canFail bool) {
	q = new(*q)
	if len(q.Unions) > 0 {
		q.Unions = slices.Clone(q.Unions)
		for i, u := range q.Unions {
			branch, found := withCastCheck(u.Query)
			q.Unions[i].Query, canFail = branch, canFail || found
		}
		return q, canFail
	}

	// A query that only selects and computes rows passes on the column of its subquery or view.
	var inherited sql.Expr
	isStar := func(item sql.Item) bool { _, is := item.Expr.(*sql.Star); return is }
	onlyStar := len(q.Items) == 1 && isStar(q.Items[0])
	keepsRows := q.Window == nil && len(q.GroupBy) == 0 && !slices.ContainsFunc(q.Items, func(i sql.Item) bool { return spansRows(i.Expr) })
	if q.From != nil && q.From.Query != nil && keepsRows && (onlyStar || !slices.ContainsFunc(q.Items, isStar)) {
		if inner, found := withCastCheck(q.From.Query); found {
			q.From = new(*q.From)
			q.From.Query, inherited = inner, &sql.Ref{Name: checkColumn}
			if onlyStar {
				return q, true
			}
		}
	}

	var whens []sql.When
	for _, item := range q.Items {
		if failed := failure(item.Expr, inherited); failed != nil {
			name := col.Value{Type: col.TypeVarchar, Text: printable.Clip(item.Expr.String())}
			whens = append(whens, sql.When{Cond: and(&sql.IsNull{X: item.Expr}, failed), Result: &sql.Literal{Value: name}})
		}
	}
	var check sql.Expr = &sql.Literal{}
	if len(whens) > 0 {
		check = &sql.Case{Whens: whens}
	}
	if spansRows(check) && q.Window != nil && len(q.Window.Values) > 0 { // FILL needs a value for each item with an aggregate
		q.Window = new(*q.Window)
		q.Window.Values = append(slices.Clip(q.Window.Values), &sql.Literal{})
	}
	q.Items = append(slices.Clip(q.Items), sql.Item{Expr: check, Alias: checkColumn})
	return q, len(whens) > 0
}

// failure returns the condition that a conversion on which the value of e depends has failed, or nil if there is
// none. inherited is the check column of the subquery, or nil.
func failure(e, inherited sql.Expr) (failed sql.Expr) {
	add := func(condition sql.Expr) {
		if condition != nil {
			if failed != nil {
				condition = &sql.Binary{Op: sql.OpOr, X: failed, Y: condition}
			}
			failed = condition
		}
	}
	fails := func(cast *sql.Call) sql.Expr {
		return and(&sql.IsNull{X: cast}, &sql.IsNull{X: cast.Args[0], Not: true})
	}

	switch e := e.(type) {
	case *sql.Ref:
		if inherited != nil {
			return &sql.IsNull{X: inherited, Not: true}
		}
	case *sql.Unary:
		return failure(e.X, inherited)
	case *sql.Binary:
		for _, operand := range []sql.Expr{e.X, e.Y} {
			add(failure(operand, inherited))
			if _, isColumn := operand.(*sql.Ref); isColumn && e.Op >= sql.OpAdd { // arithmetic converts a text
				add(fails(&sql.Call{Name: "cast", Args: []sql.Expr{operand}, Type: col.Column{Type: col.TypeDouble, Length: 8}}))
			}
		}
	case *sql.Case: // only the branch that is taken counts
		taken := &sql.Case{Operand: e.Operand, Else: failure(e.Else, inherited)}
		canFail := taken.Else != nil
		for _, w := range e.Whens {
			result := failure(w.Result, inherited)
			canFail = canFail || result != nil
			taken.Whens = append(taken.Whens, sql.When{Cond: w.Cond, Result: cmp.Or[sql.Expr](result, &sql.Literal{})})
		}
		if canFail {
			return taken
		}
	case *sql.Call:
		switch f := expr.Lookup(e.Name); {
		case f == nil || f.Kind != expr.KindScalar || len(e.Args) == 0:
		case f.Name == "if" && len(e.Args) == 3:
			return failure(&sql.Case{Whens: []sql.When{{Cond: e.Args[0], Result: e.Args[1]}}, Else: e.Args[2]}, inherited)
		case f.Name == "coalesce", f.Name == "ifnull": // the statement says what a NULL becomes
			return failure(e.Args[len(e.Args)-1], inherited)
		default:
			for _, arg := range e.Args {
				add(failure(arg, inherited))
			}
			if f.Name == "cast" {
				add(fails(e))
			}
		}
	}
	return failed
}

func and(x, y sql.Expr) sql.Expr { return &sql.Binary{Op: sql.OpAnd, X: x, Y: y} }

// spansRows reports whether e calls a function of several rows, such as an aggregate.
func spansRows(e sql.Expr) (found bool) {
	sql.Walk(e, func(e sql.Expr) bool {
		if call, ok := e.(*sql.Call); ok && expr.Lookup(call.Name) != nil {
			found = found || expr.Lookup(call.Name).Kind != expr.KindScalar
		}
		return !found
	})
	return found
}

// checkCasts returns an error if the last column of b names an item for one of the rows.
func (w *resultWriter) checkCasts(b *exec.Batch, rows []timedRow) error {
	failures := &b.Columns[len(b.Columns)-1]
	for _, row := range rows {
		if item := failures.Value(row.index); !item.IsNull() {
			return &sql.Error{Code: errcode.Value, Text: fmt.Sprintf("Value out of range: %s cannot convert the value at %s: "+
				"omit such rows with WHERE, choose a type that holds it, or write COALESCE(..., NULL) to store NULL",
				item.Text, w.precision.Time(row.ts).UTC().Format(time.RFC3339Nano))}
		}
	}
	return nil
}
