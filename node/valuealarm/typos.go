package valuealarm

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file refuses conditions that are valid SQL, but with which an alarm would never start or never end.

// checkForTypos returns an error for the mistakes in q that its text shows.
func checkForTypos(q *sql.CreateAlarm, schema route.Schema) error {
	if comparesWithNull(q.When) || comparesWithNull(q.Until) {
		return invalid("a comparison with NULL is never true: to watch for a missing value, use WHEN level SILENT FOR 5m")
	}
	if field := cmp.Or(textComparedWithNumber(q.When, schema), textComparedWithNumber(q.Until, schema)); field != "" {
		return invalid("%s is a text field, but is compared with a number: compare it with a text in single quotes", quoteName(field))
	}

	// A backup has SINCE, and may hold an alarm from before this check.
	isRestored := q.Since != "" && !q.OrReplace
	if field := cmp.Or(testedForNull(q.When, schema), testedForNull(q.Until, schema)); field != "" && !isRestored {
		return invalid("%[1]s keeps its last value when a NULL arrives, so IS NULL misses a broken sensor: "+
			"use WHEN %[1]s SILENT FOR 5m", quoteName(field))
	}
	if q.Until == nil {
		return nil
	}

	if firstField(q.Until, schema) == "" {
		return invalid("UNTIL %s reads no field: compare a field, as in level < 85", sql.Brief(q.Until))
	}

	raising := boundsOf(q.When)
	for _, b := range boundsOf(q.Until) {
		isRange := slices.Contains(raising, bound{b.column, !b.above})
		if slices.Contains(raising, b) && !isRange {
			return invalid("WHEN and UNTIL test the same side of %s, so the alarm would not clear: "+
				"write them as in WHEN level > 90 UNTIL level < 85", b.column)
		}
	}
	return nil
}

// A bound is a comparison that holds if a column is above, or else below, a constant.
type bound struct {
	column string
	above  bool
}

// boundsOf returns the bounds that must all hold for a condition to be true.
func boundsOf(condition sql.Expr) []bound {
	x, ok := condition.(*sql.Binary)
	if !ok {
		return nil
	}
	if x.Op == sql.OpAnd {
		return append(boundsOf(x.X), boundsOf(x.Y)...)
	}

	column, isColumn := x.X.(*sql.Ref)
	_, isConstant := x.Y.(*sql.Literal)
	above, below := x.Op == sql.OpGt || x.Op == sql.OpGe, x.Op == sql.OpLt || x.Op == sql.OpLe
	if isColumn && isConstant && (above || below) {
		return []bound{{column.Name, above}}
	}
	return nil
}

func comparesWithNull(condition sql.Expr) (found bool) {
	isNull := func(e sql.Expr) bool {
		literal, ok := e.(*sql.Literal)
		return ok && literal.Value.IsNull()
	}
	sql.Walk(condition, func(e sql.Expr) bool {
		if x, ok := e.(*sql.Binary); ok && expr.IsComparison(x.Op) && (isNull(x.X) || isNull(x.Y)) {
			found = true
		}
		return !found
	})
	return found
}

// testedForNull returns the first field that a condition tests with IS NULL, or "". The condition may be nil.
func testedForNull(condition sql.Expr, schema route.Schema) (name string) {
	sql.Walk(condition, func(e sql.Expr) bool {
		if x, ok := e.(*sql.IsNull); ok && !x.Not {
			name = cmp.Or(name, firstField(x.X, schema))
		}
		if x, ok := e.(*sql.Call); ok && x.Name == "isnull" {
			name = cmp.Or(name, firstField(x, schema))
		}
		return true
	})
	return name
}

// textComparedWithNumber returns the first text field that a condition compares with a number, or "". It ignores tags,
// because a collector stores even the 3 of tank=3 as a text. The condition may be nil.
func textComparedWithNumber(condition sql.Expr, schema route.Schema) (name string) {
	isNumber := func(e sql.Expr) bool {
		literal, ok := e.(*sql.Literal)
		return ok && literal.Value.Type.Numeric()
	}
	check := func(operand sql.Expr, others ...sql.Expr) {
		ref, ok := operand.(*sql.Ref)
		isText := ok && slices.ContainsFunc(schema.Columns, func(c col.Column) bool {
			return c.Name == ref.Name && c.Type.Storage() == col.StoreBytes
		})
		if isText && slices.ContainsFunc(others, isNumber) {
			name = cmp.Or(name, ref.Name)
		}
	}

	sql.Walk(condition, func(e sql.Expr) bool {
		switch x := e.(type) {
		case *sql.Binary:
			if expr.IsComparison(x.Op) {
				check(x.X, x.Y)
				check(x.Y, x.X)
			}
		case *sql.Between:
			check(x.X, x.Low, x.High)
		case *sql.In:
			check(x.X, x.List...)
		}
		return true
	})
	return name
}

// firstField returns the first name in a condition that is a column of schema, and not a tag, or "". The condition may be nil.
func firstField(condition sql.Expr, schema route.Schema) (name string) {
	sql.Walk(condition, func(e sql.Expr) bool {
		ref, ok := e.(*sql.Ref)
		isField := ok && slices.ContainsFunc(schema.Columns, func(c col.Column) bool { return c.Name == ref.Name })
		if isField && name == "" {
			name = ref.Name
		}
		return name == ""
	})
	return name
}
