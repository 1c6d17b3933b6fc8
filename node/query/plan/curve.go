package plan

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file takes apart the expressions that have a value at each instant: the argument of a held function, and a key
// or state with HELD. They read tags, the clock, and columns of which each is held for its own limit.

// partialColumn is the pseudo column _wpartial.
var partialColumn = pseudoColumns([]col.Column{exec.PartialColumn})[0]

// isHeldColumn reports whether e is HELD(column, limit).
func isHeldColumn(e sql.Expr) bool { return isCallOf(e, sql.Held) && len(e.(*sql.Call).Args) > 0 }

// withoutHeld returns e with the column in place of each HELD.
func withoutHeld(e sql.Expr) sql.Expr {
	if !contains(isHeldColumn, e) {
		return e
	}
	return sql.Rewrite(e, func(e sql.Expr) sql.Expr {
		if isHeldColumn(e) {
			return e.(*sql.Call).Args[0]
		}
		return nil
	})
}

// hasHeldState reports whether w divides the time by a held state.
func hasHeldState(w *sql.Window) bool {
	return w != nil && w.Kind == sql.WindowState && contains(isHeldColumn, w.Column)
}

// restoreHeld lets the results of q name a held key or state without its HELDs. having is the whole condition of HAVING,
// which stays in one piece, because it may name a state that has AND.
func (q *query) restoreHeld(having sql.Expr) {
	var held, bare []sql.Expr
	for _, e := range slices.Concat(q.partitionBy, q.groupBy, q.windowInputs) {
		if contains(isHeldColumn, e) {
			held, bare = append(held, e), append(bare, withoutHeld(e))
		}
	}
	if len(held) == 0 {
		return
	}

	if having != nil {
		q.having = []sql.Expr{having}
	}
	restore := func(e sql.Expr) sql.Expr {
		if i := slices.IndexFunc(bare, func(b sql.Expr) bool { return sql.Equal(e, b) }); i >= 0 {
			return held[i]
		}
		if isHeldColumn(e) || kindOf(e) != expr.KindScalar {
			return e
		}
		return nil
	}
	for _, list := range [][]sql.Expr{q.items, q.having, q.orderBy} {
		for i, e := range list {
			list[i] = sql.Rewrite(e, restore)
		}
	}
}

// isColumn reports whether e is a stored column other than the timestamp.
func (s *source) isColumn(e sql.Expr) bool {
	f := s.fieldOf(e)
	return f != nil && f.Kind == exec.FieldColumn
}

// columnsIn returns the distinct stored columns that e reads, without the timestamp.
func (s *source) columnsIn(e sql.Expr) []sql.Expr {
	return slices.DeleteFunc(s.fieldExprs(e), func(e sql.Expr) bool { return !s.isColumn(e) })
}

// fieldExprs returns the distinct fields that e reads.
func (s *source) fieldExprs(e sql.Expr) (fields []sql.Expr) {
	for _, i := range s.fieldsIn(e) {
		fields = append(fields, s.fields[i].expr())
	}
	return fields
}

// heldColumns returns the expressions whose values a held function holds. A function of no column follows the rows.
func (s *source) heldColumns(a *expr.Aggregate) []sql.Expr {
	switch columns := s.columnsIn(a.HeldArg); {
	case a.HoldsResult:
		return []sql.Expr{a.HeldArg}
	case len(columns) > 0:
		return columns
	}
	return []sql.Expr{s.time}
}

// isClock reports whether e reads the timestamp, and no column. It may read tags.
func (s *source) isClock(e sql.Expr) bool { return contains(s.isTime, e) && !contains(s.isColumn, e) }

// ownLimits returns the limit that HELD gives to each column in e. Of two limits for one column, the shorter counts.
func (p *planner) ownLimits(src *source, e sql.Expr) (limits map[*field]sql.Duration, err error) {
	limits = map[*field]sql.Duration{}
	sql.Walk(e, func(e sql.Expr) bool {
		if err != nil || !isCallOf(e, sql.Held) {
			return err == nil
		}
		c := e.(*sql.Call)
		ticks := expr.HoldLimit(c, p.env.Precision)
		if len(c.Args) != 2 || !src.isColumn(c.Args[0]) || ticks < 1 {
			err = errorAt(c.Pos, errcode.ArgumentValue, "Invalid parameter value: %s: HELD takes a column and a duration of fixed length, "+
				"as in HELD(temp, 1h) > 6. The timestamp and tags need no HELD", sql.Brief(c))
			return false
		}
		f := src.fieldOf(c.Args[0])
		if other, exists := limits[f]; !exists || ticks < p.ticks(other) {
			limits[f] = c.Args[1].(sql.Duration)
		}
		return false
	})
	return limits, err
}

// ticks returns a duration of fixed length in the unit of the database.
func (p *planner) ticks(d sql.Duration) int64 {
	n, _ := d.Ticks(p.env.Precision)
	return n
}

// checkNullTests refuses an expression that expects a held column to be NULL. That never happens: once a column has
// lapsed, the whole expression is unknown.
func (s *source) checkNullTests(e sql.Expr) (err error) {
	sql.Walk(e, func(e sql.Expr) bool {
		var column sql.Expr
		switch e := e.(type) {
		case *sql.IsNull:
			if !e.Not {
				column = withoutHeld(e.X)
			}
		case *sql.Call:
			replacesNull := isCallOf(e, "ifnull", "nvl", "nvl2", "coalesce") && len(e.Args) > 0 && isHeldColumn(e.Args[0])
			if replacesNull || isCallOf(e, "isnull") && len(e.Args) == 1 {
				column = withoutHeld(e.Args[0])
			}
		}
		if s.isColumn(column) {
			err = cmp.Or(err, sql.UnsupportedUse(sql.Brief(e)+" of a held column",
				"a held column is never NULL, and the time after its limit is unknown. For the known hours, select HELD_TOTAL("+
					sql.Brief(column)+" IS NOT NULL, 1h). In STATE_WINDOW and PARTITION BY, unknown time has the value NULL"))
		}
		return err == nil
	})
	return err
}

// curve is an expression that has a value at each instant.
type curve struct {
	*exec.Curve
	columns []sql.Expr
}

// newCurve returns the curve of x, which has no HELD. limitOf returns the limit of one of the columns.
func (h *holdPlanner) newCurve(x sql.Expr, columns []sql.Expr, limitOf func(*field) int64) (*curve, error) {
	src, c := h.q.src, &curve{Curve: &exec.Curve{}, columns: columns}

	// The inputs are the tags, the largest parts that read only the timestamp, and the columns.
	tags, clocks := listOf(h.env.Memory), listOf(h.env.Memory)
	readsTime := contains(src.isTime, x)
	isOtherField := func(e sql.Expr) bool { return src.fieldOf(e) != nil && !src.isTime(e) }
	sql.Walk(x, func(e sql.Expr) bool {
		switch f := src.fieldOf(e); {
		case h.env.Err() != nil, len(columns) == 1 && x == columns[0]:
		case f != nil && f.perTable():
			tags.add(e)
		case readsTime && !contains(isOtherField, e) && contains(src.isTime, e):
			clocks.add(e)
		default:
			return true
		}
		return false
	})
	c.Tags, c.Clocks = h.tableKeys.addAll(tags.exprs), h.clocks.addAll(clocks.exprs)
	for _, column := range columns {
		limit := limitOf(src.fieldOf(column))
		c.Columns = append(c.Columns, exec.HeldColumn{Slot: h.slotBefore(column, limit), Limit: limit})
	}

	inputs := slices.Concat(tags.exprs, clocks.exprs, columns)
	typed, err := compileAll(h.env, inputs, src.scope)
	if err != nil {
		return nil, err
	}
	c.Inputs = exec.ColumnsOf(typed)
	c.X, err = h.env.Compile(x, func(e sql.Expr) (int, col.Column, error) {
		if i := slices.IndexFunc(inputs, func(input sql.Expr) bool { return sql.Equal(e, input) }); i >= 0 {
			return i, c.Inputs[i], nil
		}
		return -1, col.Column{}, nil
	})
	return c, err
}

// boundCurve returns the curve of a key, a state or a gate. Each of its columns needs HELD.
func (h *holdPlanner) boundCurve(e sql.Expr) (*exec.Curve, error) {
	src := h.q.src
	limits, err := h.ownLimits(src, e)
	if err := cmp.Or(err, src.checkNullTests(e)); err != nil {
		return nil, err
	}
	columns := src.columnsIn(e)
	for _, column := range columns {
		if _, isHeld := limits[src.fieldOf(column)]; !isHeld {
			return nil, sql.UnsupportedUse("the column "+sql.Brief(column)+" without HELD in "+sql.Brief(e),
				"say how long its last value stays true, as in HELD("+sql.Brief(column)+", 1d)")
		}
	}

	c, err := h.newCurve(withoutHeld(e), columns, func(f *field) int64 { return h.ticks(limits[f]) })
	if err != nil {
		return nil, err
	}
	h.carried = append(h.carried, c)
	return c.Curve, nil
}
