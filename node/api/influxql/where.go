package influxql

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file translates WHERE. InfluxQL has no NOT, so SQL's NULL can stand for its false.

// splitTime removes the comparisons of time from a condition, and narrows times by them. As in InfluxDB,
// they apply to the whole condition, even after OR. Grafana's query builder depends on that.
// ql.ConditionExpr does the same, but compiles each regular expression again for each operator above it.
func splitTime(condition ql.Expr, clock *ql.NowValuer, times *span) (rest ql.Expr, err error) {
	b, ok := unwrap(condition).(*ql.BinaryExpr)
	switch {
	case !ok:
	case b.Op == ql.AND, b.Op == ql.OR:
		x, errX := splitTime(b.LHS, clock, times)
		y, errY := splitTime(b.RHS, clock, times)
		if x == nil || y == nil {
			return cmp.Or(x, y), cmp.Or(errX, errY)
		}
		return &ql.BinaryExpr{Op: b.Op, LHS: x, RHS: y}, cmp.Or(errX, errY)
	case isTime(b.LHS), isTime(b.RHS):
		if hasPattern(b) {
			return nil, errors.New("time cannot be compared with a regular expression")
		}
		if isUnquotedDate(b.LHS) || isUnquotedDate(b.RHS) {
			return nil, errors.New("a date without quotes is arithmetic: write a date in single quotes, as in '2027-01-07'")
		}
		allowed, err := timeRange(b, clock)
		if allowed.MinTime().After(allowed.MaxTime()) { // one of them would overflow
			return nil, errors.New("a time in WHERE must be between the years 1678 and 2261")
		}
		*times = times.intersect(span{allowed.MinTimeNano(), allowed.MaxTimeNano()})
		return nil, err
	}
	return condition, nil
}

// timeRange evaluates a comparison of time. The library truncates the divisor of a duration after its
// check for zero, so it panics on 1h/0.5.
func timeRange(comparison ql.Expr, clock *ql.NowValuer) (allowed ql.TimeRange, err error) {
	defer func() {
		if recover() != nil {
			err = errors.New("invalid time in WHERE: divide a duration only by a whole number")
		}
	}()
	_, allowed, err = ql.ConditionExpr(comparison, clock)
	return allowed, err
}

// isUnquotedDate applies the rule of SQL to the arithmetic of integers with which e begins.
func isUnquotedDate(e ql.Expr) bool { return expr.CheckQuotedDate(dateArithmetic(e)) != nil }

// dateArithmetic translates the parts of e that can spell a date. The other parts are nil or lack their operator.
func dateArithmetic(e ql.Expr) sql.Expr {
	switch e := unwrap(e).(type) {
	case *ql.IntegerLiteral:
		return &sql.Literal{Value: col.Value{Type: col.TypeBigInt, Int: e.Val}}
	case *ql.BinaryExpr:
		op := map[ql.Token]sql.Op{ql.SUB: sql.OpSub, ql.DIV: sql.OpDiv}[e.Op]
		return &sql.Binary{Op: op, X: dateArithmetic(e.LHS), Y: dateArithmetic(e.RHS)}
	}
	return nil
}

func unwrap(e ql.Expr) ql.Expr {
	if p, ok := e.(*ql.ParenExpr); ok {
		return unwrap(p.Expr)
	}
	return e
}

func isTime(e ql.Expr) bool {
	ref, ok := e.(*ql.VarRef)
	return ok && strings.EqualFold(ref.Val, "time")
}

func hasPattern(e ql.Expr) (found bool) {
	ql.WalkFunc(e, func(n ql.Node) {
		if _, ok := n.(*ql.RegexLiteral); ok {
			found = true
		}
	})
	return found
}

var (
	connectives = map[ql.Token]sql.Op{ql.AND: sql.OpAnd, ql.OR: sql.OpOr}
	comparisons = map[ql.Token]sql.Op{
		ql.EQ: sql.OpEq, ql.NEQ: sql.OpNe, ql.LT: sql.OpLt, ql.LTE: sql.OpLe, ql.GT: sql.OpGt, ql.GTE: sql.OpGe,
		ql.EQREGEX: sql.OpMatch, ql.NEQREGEX: sql.OpNotMatch,
	}
	arithmetic = map[ql.Token]sql.Op{
		ql.ADD: sql.OpAdd, ql.SUB: sql.OpSub, ql.MUL: sql.OpMul, ql.DIV: sql.OpDiv, ql.MOD: sql.OpMod,
		ql.BITWISE_AND: sql.OpBitAnd, ql.BITWISE_OR: sql.OpBitOr,
	}
)

// condition translates the result of splitTime, which may be nil.
func (t *table) condition(ctx context.Context, e ql.Expr) (sql.Expr, error) {
	t.task.Memory.Charge(keyBytes)
	switch e := unwrap(e).(type) {
	case nil:
		return nil, nil
	case *ql.BooleanLiteral:
		return literal(e.Val), nil
	case *ql.BinaryExpr:
		if op, ok := comparisons[e.Op]; ok {
			return t.comparison(ctx, op, e)
		}
		if op, ok := connectives[e.Op]; ok {
			x, err := t.condition(ctx, e.LHS)
			if err != nil {
				return nil, err
			}
			y, err := t.condition(ctx, e.RHS)
			return combine(op, x, y), err
		}
	}
	return nil, errors.New("invalid condition expression: WHERE takes comparisons, joined by AND and OR")
}

func (t *table) comparison(ctx context.Context, op sql.Op, e *ql.BinaryExpr) (sql.Expr, error) {
	x, err := t.operand(e.LHS)
	if err != nil {
		return nil, err
	}
	if pattern, ok := e.RHS.(*ql.RegexLiteral); ok {
		return t.match(ctx, op, x, pattern)
	}
	y, err := t.operand(e.RHS)
	if err != nil {
		return nil, err
	}
	if text, ok := e.RHS.(*ql.StringLiteral); ok && op == sql.OpEq && x.typ == ql.Tag {
		return x.equals(text.Val), nil
	}
	x, y = x.comparedWith(y.typ), y.comparedWith(x.typ)
	switch {
	case isNumeric(x.typ) && isNumeric(y.typ):
	case x.typ != y.typ:
		return literal(false), nil
	case op != sql.OpEq && op != sql.OpNe:
		return nil, unsupported("%s between tags, strings or booleans", e.Op)
	}
	return &sql.Binary{Op: op, X: x.expr, Y: y.expr}, nil
}

// equals compares a tag with a value, in a way that uses the tag index if possible.
func (k key) equals(value string) sql.Expr {
	if value == "" {
		return &sql.Binary{Op: sql.OpEq, X: k.text(), Y: literal(value)}
	}
	return &sql.Binary{Op: sql.OpEq, X: k.expr, Y: literal(value)}
}

// readsFields reports whether a condition on a super table, which may be nil, depends on more than tags.
func (t *table) readsFields(condition sql.Expr) (found bool) {
	sql.Walk(condition, func(e sql.Expr) bool {
		if ref, ok := e.(*sql.Ref); ok && slices.ContainsFunc(t.schema.Columns, func(c col.Column) bool { return c.Name == ref.Name }) {
			found = true
		}
		return !found
	})
	return found
}

// comparedWith converts a tag to a string, unless SQL has declared it with a type like other.
// A name that does not exist counts as a missing tag.
func (k key) comparedWith(other ql.DataType) key {
	isText := other == ql.String || other == ql.Tag || other == ql.Unknown
	if k.declared != nil && !isText {
		return *k.declared
	}
	if k.typ == ql.Tag || k.typ == ql.Unknown {
		return key{typ: ql.String, expr: k.text()}
	}
	return k
}

const (
	maxListedValues = 1000 // for more, MATCH is cheaper than a list
	maxMatchBytes   = 256  // the longest pattern of MATCH
)

// match translates =~ and !~. For a tag it lists the values that match, so that the tag index can find
// them. The pattern of a dashboard's variable becomes a list for a field too, because it may be longer than MATCH allows.
func (t *table) match(ctx context.Context, op sql.Op, x key, pattern *ql.RegexLiteral) (sql.Expr, error) {
	if pattern == nil || op != sql.OpMatch && op != sql.OpNotMatch {
		return nil, errors.New("invalid condition expression: =~ and !~ take a regular expression, and other operators take none")
	}

	accepts := func(value string) bool { return matches(ctx, pattern, value) == (op == sql.OpMatch) }
	text := pattern.Val.String()
	values := spelledOut(text)
	t.task.Memory.Charge(int64(len(text)))
	switch {
	case x.typ == ql.String && values != nil:
		return &sql.In{X: x.expr, List: t.literals(values), Not: op == sql.OpNotMatch}, nil
	case x.typ == ql.String:
		return &sql.Binary{Op: op, X: x.expr, Y: literal(text)}, nil
	case x.typ != ql.Tag:
		return literal(x.typ == ql.Unknown && accepts("")), nil
	}

	if values == nil || op == sql.OpNotMatch {
		sets, err := t.tagSets(ctx, nil, x)
		if err != nil {
			return nil, err
		}
		values = slices.DeleteFunc(slices.Concat(sets...), func(value string) bool { return !accepts(value) })
	}
	switch {
	case len(values) == 0:
		return literal(false), nil
	case len(values) > maxListedValues && len(text) <= maxMatchBytes:
		return &sql.Binary{Op: op, X: x.text(), Y: literal(text)}, nil
	case slices.Contains(values, ""):
		return &sql.In{X: x.text(), List: t.literals(values)}, nil
	}
	return &sql.In{X: x.expr, List: t.literals(values)}, nil
}

func (t *table) literals(values []string) []sql.Expr {
	t.task.Memory.Charge(alloc.Size[sql.Literal](len(values)))
	list := alloc.Make[sql.Expr](t.task.Memory, len(values))
	for i, value := range values {
		list[i] = literal(value)
	}
	return list
}

// plainText matches a part of a pattern that has no operators. An escaped \ or | also excludes it.
const plainText = `(?:[^\\|^$.*+?()[\]{}]|\\[-/^$.*+?()[\]{}])*`

var variablePattern = regexp.MustCompile(`^\^(?:(` + plainText + `)|\((` + plainText + `(?:\|` + plainText + `)*)\))\$$`)

// spelledOut returns the texts that match a pattern of Grafana's variables, ^a$ or ^(a|b)$. For any other it returns nil.
func spelledOut(pattern string) []string {
	parts := variablePattern.FindStringSubmatch(pattern)
	if parts == nil {
		return nil
	}
	return strings.Split(strings.ReplaceAll(parts[1]+parts[2], `\`, ""), "|")
}

// operand translates one side of a comparison.
func (t *table) operand(e ql.Expr) (key, error) {
	t.task.Memory.Charge(keyBytes)
	switch e := unwrap(e).(type) {
	case *ql.VarRef:
		if isTime(e) || e.Val == "_name" {
			return key{}, unsupported("this use of %s in WHERE", e.Val)
		}
		return t.lookUp(e), nil
	case *ql.NumberLiteral, *ql.IntegerLiteral, *ql.UnsignedLiteral, *ql.StringLiteral, *ql.BooleanLiteral:
		value := ql.Eval(e, nil)
		return key{typ: ql.InspectDataType(value), expr: literal(value)}, nil
	case *ql.Call:
		if !keepsType(e.Name) || len(e.Args) != 1 {
			return key{}, unsupported("%s() in WHERE", e.Name)
		}
		x, err := t.numericOperand(e.Args[0])
		return key{typ: x.typ, expr: function(e.Name, x.expr)}, err
	case *ql.BinaryExpr:
		return t.calculation(e)
	}
	return key{}, unsupported("the operand %.64s", e)
}

func (t *table) numericOperand(e ql.Expr) (key, error) {
	x, err := t.operand(e)
	if x.typ == ql.Unknown {
		return key{typ: ql.Integer, expr: cast(literal(nil), ql.Integer)}, err
	}
	if !isNumeric(x.typ) {
		return key{}, unsupported("arithmetic on a %s", x.typ)
	}
	return x, err
}

func (t *table) calculation(e *ql.BinaryExpr) (key, error) {
	x, errX := t.numericOperand(e.LHS)
	y, errY := t.numericOperand(e.RHS)
	if err := cmp.Or(errX, errY); err != nil {
		return key{}, err
	}
	op, known := arithmetic[e.Op]
	result := key{typ: ql.Integer, expr: &sql.Binary{Op: op, X: x.expr, Y: y.expr}}
	if x.typ == ql.Float || y.typ == ql.Float {
		result.typ = ql.Float
	}
	divides := op == sql.OpDiv || op == sql.OpMod
	bitwise := op == sql.OpBitAnd || op == sql.OpBitOr
	switch {
	case !known, bitwise && result.typ == ql.Float, op == sql.OpDiv && result.typ == ql.Integer:
		return key{}, unsupported("%s %s %s in WHERE", x.typ, e.Op, y.typ)
	case divides && numberIn(e.RHS) == 0: // InfluxDB's x/0 is 0, and SQL's is NULL
		return key{}, unsupported("division by a field or by zero in WHERE")
	}
	return result, nil
}

// numberIn returns the value of a numeric literal, and zero for any other expression.
func numberIn(e ql.Expr) float64 {
	if l, ok := e.(ql.Literal); ok {
		return number[float64](ql.Eval(l, nil))
	}
	return 0
}
