package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// Double quotes enclose a string here, as in TDengine, but a name in InfluxQL and standard SQL. So
// "host" != 'a' would keep all rows. This file refuses a string in double quotes in two cases:
//
//   - It is part of a condition, key or aggregate that names no column: WHERE "time" > NOW, GROUP BY "host".
//   - It spells the name of a column: SELECT "flow". The value in kind = "flow" is exempt.
//
// Single quotes remain valid in queries, because dashboards generate conditions such as 'All' = 'All'.

const quotesAdvice = "double quotes enclose a string; write a name unquoted or in backticks, and a string in single quotes"

// CheckQuotes checks the double quotes in a query of t. The planner does that too, but printing a
// statement removes them, so a caller that stores one must check it first.
func CheckQuotes(s *sql.Select, t *Table) error {
	return tableSource(nil, t, s, nil, "").checkQuotes(s)
}

// checkQuotes checks the clauses of q, without its subqueries.
func (s *source) checkQuotes(q *sql.Select) error {
	needNames := slices.Concat([]sql.Expr{q.Where, q.Having}, q.PartitionBy, q.GroupBy)
	for _, o := range q.OrderBy {
		needNames = append(needNames, o.Expr)
	}
	if w := q.Window; w != nil {
		needNames = append(needNames, w.Column, w.Start, w.End)
	}
	if err := checkNamed(errcode.ColumnName, isDoubleQuoted, needNames...); err != nil {
		return err
	}
	own := *q
	own.From, own.Unions = nil, nil
	var quoted []sql.Expr
	own.Exprs(func(e sql.Expr) {
		if contains(isDoubleQuoted, e) {
			quoted = append(quoted, e)
		}
	})
	if len(quoted) == 0 {
		return nil
	}
	return s.checkSpelledNames(quoted)
}

func isDoubleQuoted(e sql.Expr) bool {
	l, ok := e.(*sql.Literal)
	return ok && l.DoubleQuoted
}

func isString(e sql.Expr) bool {
	l, ok := e.(*sql.Literal)
	return ok && l.Value.Type == col.TypeVarchar
}

// isName reports whether e names a column, a tag or all of them.
func isName(e sql.Expr) bool {
	switch e.(type) {
	case *sql.Ref, *sql.Star:
		return true
	}
	return false
}

// checkNamed refuses an expression, or an operand of its AND, OR and NOT, that has a suspect and no name.
func checkNamed(code sql.Code, suspect func(sql.Expr) bool, exprs ...sql.Expr) error {
	for _, e := range exprs {
		operands := LogicalOperands(e)
		if operands == nil && contains(suspect, e) && !contains(isName, e) {
			return errorf(code, "%s names no column or tag: %s", sql.Brief(e), quotesAdvice)
		}
		if err := checkNamed(code, suspect, operands...); err != nil {
			return err
		}
	}
	return nil
}

// LogicalOperands returns the operands of e if it is an AND, OR or NOT, and nil otherwise.
func LogicalOperands(e sql.Expr) []sql.Expr {
	if b, ok := e.(*sql.Binary); ok && (b.Op == sql.OpAnd || b.Op == sql.OpOr) {
		return []sql.Expr{b.X, b.Y}
	}
	if u, ok := e.(*sql.Unary); ok && u.Op == sql.OpNot {
		return []sql.Expr{u.X}
	}
	return nil
}

// checkSpelledNames refuses the name of a field in double quotes, unless it is a value that something is
// compared with. The type check refuses such a value if the other side is a number or a time.
// It also checks the conditions of each CASE, and each aggregate.
func (s *source) checkSpelledNames(exprs []sql.Expr) (err error) {
	names, values := map[string]bool{}, map[sql.Expr]bool{}
	for i := range s.fields {
		alloc.Put(s.memory, names, s.fields[i].Name, true)
	}
	for _, e := range exprs {
		sql.Walk(e, func(e sql.Expr) bool {
			for _, v := range comparedValues(e) {
				alloc.Put(s.memory, values, v, true)
			}
			if l, ok := e.(*sql.Literal); ok && l.DoubleQuoted && names[l.Value.Text] && !values[l] {
				err = errorf(errcode.ColumnName, "%q is not the column or tag of that name: %s", l.Value.Text, quotesAdvice)
			}
			if c, ok := e.(*sql.Case); ok && err == nil {
				err = checkNamed(errcode.ColumnName, isDoubleQuoted, testedBy(c)...)
			}
			if c, ok := e.(*sql.Call); ok && err == nil && kindOf(c) == expr.KindAggregate {
				err = checkNamed(errcode.ColumnName, isDoubleQuoted, c)
			}
			return err == nil
		})
	}
	return err
}

// testedBy returns the operand of c, or else its conditions.
func testedBy(c *sql.Case) (list []sql.Expr) {
	if c.Operand != nil {
		return []sql.Expr{c.Operand}
	}
	for _, w := range c.Whens {
		list = append(list, w.Cond)
	}
	return list
}

// comparedValues returns the right side of a comparison, a pattern match or an IN.
func comparedValues(e sql.Expr) []sql.Expr {
	switch e := e.(type) {
	case *sql.In:
		return e.List
	case *sql.Binary:
		if e.Op >= sql.OpEq && e.Op <= sql.OpContains && !isString(e.X) {
			return []sql.Expr{e.Y}
		}
	}
	return nil
}
