package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file decides what the argument of INCREASE may be. A step lies between two readings, however far apart they are.
// So a condition that removes or changes readings does not remove time, and the step would bridge it.
//
//   - Each column must be part of the reading's value, and not only select among the readings.
//   - The timestamp may only choose between one reading, NULL and 0. That choice becomes a gate, which does select time.

// choiceOf returns a copy of IF or CASE as a CASE, and nil for any other expression.
func choiceOf(e sql.Expr) *sql.Case {
	switch e := e.(type) {
	case *sql.Case:
		return &sql.Case{Operand: e.Operand, Whens: slices.Clone(e.Whens), Else: cmp.Or[sql.Expr](e.Else, &sql.Literal{})}
	case *sql.Call:
		if e.Name == "if" && len(e.Args) == 3 {
			return &sql.Case{Whens: []sql.When{{Cond: e.Args[0], Result: e.Args[1]}}, Else: e.Args[2]}
		}
	}
	return nil
}

// splitGate divides an argument that reads the timestamp into the reading, and a gate that has 1 in place of the reading.
// It returns nil if x has another form.
func (s *source) splitGate(x sql.Expr) (reading, gate sql.Expr) {
	isValid := true
	var gateOf func(sql.Expr) sql.Expr
	gateOf = func(e sql.Expr) sql.Expr {
		if l, ok := e.(*sql.Literal); ok && l.Value.IsNull() {
			return e
		} else if ok && l.Value.Type.Numeric() && expr.HeldValue(l.Value) == 0 {
			return integer(0)
		}
		if !contains(s.isTime, e) {
			reading = cmp.Or(reading, e)
			isValid = isValid && sql.Equal(e, reading)
			return integer(1)
		}

		choice := choiceOf(e)
		if choice == nil {
			isValid = false
			return e
		}
		for i := range choice.Whens {
			choice.Whens[i].Result = gateOf(choice.Whens[i].Result)
		}
		choice.Else = gateOf(choice.Else)
		return choice
	}

	gate = gateOf(x)
	if !isValid || !contains(s.isColumn, reading) || contains(s.isColumn, gate) {
		return nil, nil
	}
	return reading, gate
}

// valueParts returns the operands of e that contribute to its value. The others only select.
func valueParts(e sql.Expr) (parts []sql.Expr) {
	if choice := choiceOf(e); choice != nil {
		for _, when := range choice.Whens {
			parts = append(parts, when.Result)
		}
		return append(parts, choice.Else)
	}

	switch e := e.(type) {
	case *sql.Unary:
		if e.Op != sql.OpNot {
			return []sql.Expr{e.X}
		}
	case *sql.Binary:
		if e.Op >= sql.OpBitAnd { // the operators before it yield a boolean
			return []sql.Expr{e.X, e.Y}
		}
	case *sql.Call:
		switch {
		case e.Name == "nullif" && len(e.Args) > 0:
			return e.Args[:1]
		case e.Name == "nvl2" && len(e.Args) > 0:
			return e.Args[1:]
		case !isCallOf(e, "isnull", "isnotnull"):
			return e.Args
		}
	}
	return nil
}

// checkReading refuses a reading that has a column which only selects among the values of others.
func (s *source) checkReading(x sql.Expr) error {
	values := listOf(s.memory)
	for parts := []sql.Expr{x}; len(parts) > 0; {
		e := parts[0]
		parts = append(parts[1:], valueParts(e)...)
		if s.isColumn(e) && s.fieldOf(e).Type != col.TypeBool {
			values.add(e)
		}
	}

	columns := s.columnsIn(x)
	for _, column := range columns {
		if len(columns) > 1 && len(values.exprs) > 0 && values.index(column) < 0 {
			good := "IF(condition, " + sql.Brief(values.exprs[0]) + ", NULL)"
			if choice := choiceOf(x); choice != nil && sql.Equal(choice.Else, &sql.Literal{}) {
				good = sql.Brief(x)
			}
			return sql.UnsupportedUse("INCREASE with a condition on the column "+sql.Brief(column), fmt.Sprintf(
				"the step to the next reading would bridge the excluded time. "+
					"For the gain in each state, select INCREASE(HELD(%[1]s, 1h)) "+
					"with PARTITION BY HELD(%[2]s, 1d). To skip bad readings, select INCREASE(%[1]s) with WHERE %[3]s IS NOT NULL",
				sql.Brief(values.exprs[0]), sql.Brief(column), good))
		}
	}
	return nil
}

// countsListedReadings reports whether q only applies INCREASE to all rows of a UNION of constants. Other subqueries are
// refused, because they may mix tables or omit rows. Trends uses this form for the step from a summary to a raw row.
func (q *query) countsListedReadings(keys, values []sql.Expr) bool {
	if q.From == nil || q.From.Query == nil || len(q.From.Query.Unions) == 0 {
		return false
	}
	readsTable := slices.ContainsFunc(q.From.Query.Unions, func(u sql.Union) bool { return u.Query.From != nil || len(u.Query.Unions) > 0 })
	hasOtherCall := slices.ContainsFunc(values, func(e sql.Expr) bool {
		c, isCall := e.(*sql.Call)
		return !isCall || c.Name != "increase" || len(c.Args) == 0 || q.src.fieldOf(c.Args[0]) == nil
	})
	hasPlainWindows := q.Window == nil || q.Window.Kind == sql.WindowInterval
	return !readsTable && !hasOtherCall && hasPlainWindows && q.src.time != nil && len(keys) == 0 && len(q.where) == 0
}

// readingOf returns the reading and the gate, if any, in the argument x of INCREASE. A stored view may have an
// argument that is refused today. It is then computed for each row.
func (q *query) readingOf(x sql.Expr) (reading, gate sql.Expr, err error) {
	reading = x
	if contains(q.src.isTime, x) {
		reading, gate = q.src.splitGate(x)
	}
	switch {
	case q.Stored:
		return cmp.Or(reading, x), gate, nil
	case reading == nil:
		return nil, nil, sql.UnsupportedUse("the timestamp in INCREASE("+sql.Brief(x)+")",
			"the reading would seem to jump. Select the time as in INCREASE(IF(WEEKDAY(ts) >= 5, kwh, NULL)), and multiply that by a price")
	}
	return reading, gate, q.src.checkReading(reading)
}
