package query

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file compiles the WHERE clause of a SELECT or DELETE. It divides the conditions so that a
// scan can skip time ranges and whole tables before it reads rows. A row matches if it passes all
// three kinds. A compiled clause is read-only, so tables can be filtered in parallel.

// where is a WHERE clause split for pushdown into a time range, per-table conditions and
// per-row conditions.
// For example, if site is a tag:
//
//	WHERE ts >= '2024-01-01' AND site = 'a' AND voltage > 230
//	      span                   tables         rows
type where struct {
	span      block.Range
	tables    []expr.Operand
	rows      []expr.Operand
	cancelled func() bool
}

// rowsPerCancelCheck is the number of rows evaluated between cancellation checks.
const rowsPerCancelCheck = 16

// empty reports whether no timestamp can satisfy the condition.
func (w *where) empty() bool { return w.span.From >= w.span.To }

// matchesAllTables reports whether there are no per-table conditions.
func (w *where) matchesAllTables() bool { return len(w.tables) == 0 }

// matchesTable reports whether t satisfies the per-table conditions.
func (w *where) matchesTable(t *catalog.Table) bool {
	return expr.AllTrue(w.tables, &expr.Cursor{Table: t, Cancelled: w.cancelled})
}

// filterRows clears keep[i] for each row that fails the per-row conditions.
func (w *where) filterRows(t *catalog.Table, rows *sql.Rows, keep []bool) {
	c := &expr.Cursor{Table: t, Rows: rows, Cancelled: w.cancelled}
	for c.Row = range keep {
		if c.Row%rowsPerCancelCheck == 0 && c.IsCancelled() {
			clear(keep[c.Row:])
			return
		}
		keep[c.Row] = keep[c.Row] && expr.AllTrue(w.rows, c)
	}
}

// compileWhere compiles and splits a WHERE clause. It adds the columns of per-row conditions to s.
func (pl *planner) compileWhere(s *rowScope, e sql.Expr) (*where, error) {
	w := &where{span: block.Range{From: math.MinInt64, To: math.MaxInt64}, cancelled: pl.Cancelled}
	for _, c := range conjuncts(e, nil) {
		bounded, err := pl.narrowRange(s.src, c, &w.span)
		if err != nil {
			return nil, err
		}
		if bounded {
			continue
		}
		s.perRow = false
		o, err := pl.Compile(c)
		if err != nil {
			return nil, err
		}
		o = o.Coerce(sql.TypeBool)
		if s.perRow {
			w.rows = append(w.rows, o)
		} else {
			w.tables = append(w.tables, o)
		}
	}
	return w, nil
}

// conjuncts appends the operands of the top-level ANDs of e to found.
func conjuncts(e sql.Expr, found []sql.Expr) []sql.Expr {
	if e == nil {
		return found
	}
	if b, ok := e.(*sql.Binary); ok && b.Op == sql.OpAnd {
		return conjuncts(b.Y, conjuncts(b.X, found))
	}
	if b, ok := e.(*sql.Between); ok && !b.Not && refName(b.X) != noName { // split, since it may bound the time range
		return append(found, &sql.Binary{Op: sql.OpGe, X: b.X, Y: b.Low}, &sql.Binary{Op: sql.OpLe, X: b.X, Y: b.High})
	}
	return append(found, e)
}

// mirrored maps a comparison operator to its equivalent with swapped operands.
var mirrored = map[sql.Op]sql.Op{
	sql.OpEq: sql.OpEq, sql.OpLt: sql.OpGt, sql.OpLe: sql.OpGe, sql.OpGt: sql.OpLt, sql.OpGe: sql.OpLe,
}

// narrowRange narrows span if e compares the timestamp with a constant time.
func (pl *planner) narrowRange(src *source, e sql.Expr, span *block.Range) (bool, error) {
	b, ok := e.(*sql.Binary)
	if !ok || mirrored[b.Op] == 0 {
		return false, nil
	}
	op, limit := b.Op, b.Y
	column, ok := b.X.(*sql.Ref)
	if !ok || !src.isTime(column) {
		op, limit = mirrored[b.Op], b.X
		if column, ok = b.Y.(*sql.Ref); !ok || !src.isTime(column) {
			return false, nil
		}
	}
	ts, err := pl.Time.Time(limit, pl.Precision)
	if err != nil {
		if _, quoted := limit.(*sql.Literal); quoted {
			return false, err // the literal is not a valid time
		}
		return false, nil // not a constant: compared row by row
	}
	if op == sql.OpGe || op == sql.OpEq {
		span.From = max(span.From, ts)
	}
	if op == sql.OpGt {
		span.From = max(span.From, nextTimestamp(ts))
	}
	if op == sql.OpLt {
		span.To = min(span.To, ts)
	}
	if op == sql.OpLe || op == sql.OpEq {
		span.To = min(span.To, nextTimestamp(ts))
	}
	return true, nil
}

// nextTimestamp returns ts+1, saturating at math.MaxInt64.
func nextTimestamp(ts int64) int64 {
	if ts == math.MaxInt64 {
		return ts
	}
	return ts + 1
}
