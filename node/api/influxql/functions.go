package influxql

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	ql "github.com/influxdata/influxql"
)

// This file compiles the expressions of the select list, and checks the arguments of functions.

// A signature describes a function that reads points.
type signature struct {
	sql       string      // the aggregate that computes it or its candidates; empty if it needs all points
	result    ql.DataType // ql.Unknown means the type of the argument
	anyType   bool        // the argument need not be a number
	transform bool        // it maps the points of a series, which may be aggregates, to others
	hasUnit   bool        // the optional second argument is a duration
}

// countDistinct is the name for count(distinct(x)). The parser converts those of clients to lower case.
const countDistinct = "COUNT DISTINCT"

var signatures = map[string]signature{
	"count":       {sql: "count", result: ql.Integer, anyType: true},
	"sum":         {sql: "sum"},
	"mean":        {sql: "avg", result: ql.Float},
	"median":      {sql: "percentile", result: ql.Float},
	"spread":      {sql: "spread"},
	"stddev":      {sql: "stddev_samp", result: ql.Float},
	"min":         {sql: "min"},
	"max":         {sql: "max"},
	"first":       {sql: "first", anyType: true},
	"last":        {sql: "last", anyType: true},
	"top":         {sql: "top"},
	"bottom":      {sql: "bottom"},
	"distinct":    {sql: "first", anyType: true},
	countDistinct: {sql: "first", result: ql.Integer, anyType: true},
	"mode":        {anyType: true},
	"percentile":  {},
	"integral":    {result: ql.Float, hasUnit: true},

	"derivative":              {transform: true, result: ql.Float, hasUnit: true},
	"non_negative_derivative": {transform: true, result: ql.Float, hasUnit: true},
	"difference":              {transform: true},
	"non_negative_difference": {transform: true},
	"moving_average":          {transform: true, result: ql.Float},
	"cumulative_sum":          {transform: true},
	"elapsed":                 {transform: true, result: ql.Integer, hasUnit: true, anyType: true},
}

func isRanking(name string) bool { return name == "top" || name == "bottom" }

// accepts reports whether a function takes an argument of this type.
func accepts(name string, typ ql.DataType) bool {
	if typ == ql.Boolean && (name == "min" || name == "max") {
		return true
	}
	return isNumeric(typ) || signatures[name].anyType
}

// A call yields points for each series. Without a name, it yields those of its field.
type call struct {
	signature
	name      string
	text      string      // identifies equal calls of a SELECT
	typ       ql.DataType // of its values; ql.Unknown if it depends on a field that does not exist
	field     *ql.VarRef
	fieldType ql.DataType
	input     *call // of a transform, instead of field

	unit    time.Duration // zero if omitted
	count   int           // of top, bottom and moving_average
	percent float64
	perTags []string // top and bottom return at most one point for each of their values
}

func (s *selection) compileCall(e *ql.Call) (c *call, err error) {
	s.memory.Charge(keyBytes)
	sig, known := signatures[e.Name]
	if !known {
		return nil, unsupported("%s() in this position", e.Name)
	}
	c = &call{signature: sig, name: e.Name}
	if len(e.Args) == 0 || !c.setOptions(e.Args[1:]) {
		return nil, fmt.Errorf("invalid arguments for %s(): check their number, types and ranges", c.name)
	}
	if c.name == "integral" && s.descending {
		return nil, unsupported("integral() with ORDER BY time DESC")
	}
	if err := s.setArgument(c, e.Args[0]); err != nil {
		return nil, err
	}
	if c.typ == ql.Tag && len(s.subqueries) == 0 { // a stored tag has no points
		c.typ = ql.Unknown
	}
	if c.typ != ql.Unknown && !accepts(c.name, c.typ) {
		return nil, fmt.Errorf("%s() takes a number, not a %s", c.name, c.typ)
	}
	c.typ = cmp.Or(c.result, c.typ)
	return c, nil
}

// setArgument sets the field or the input of c, and gives c its type.
func (s *selection) setArgument(c *call, argument ql.Expr) (err error) {
	switch e := unwrap(argument).(type) {
	case *ql.Distinct:
		return s.setArgument(c, e.NewCall())
	case *ql.VarRef:
		if c.transform && s.ownGrid {
			return fmt.Errorf("aggregate function required inside the call to %s", c.name)
		}
		c.field, c.fieldType = e, s.typeOf(e)
		c.typ = c.fieldType
		if c.transform {
			c.input = &call{field: e, fieldType: c.typ, typ: c.typ}
		}
		return nil
	case *ql.Call:
		switch {
		case c.name == "count" && e.Name == "distinct" && len(e.Args) == 1:
			c.name, c.signature = countDistinct, signatures[countDistinct]
			return s.setArgument(c, e.Args[0])
		case c.transform && s.grid.width == 0:
			return fmt.Errorf("%s aggregate requires a GROUP BY interval", c.name)
		case c.transform:
			if c.input, err = s.compileCall(e); err == nil {
				c.typ = c.input.typ
			}
			return err
		}
	}
	return fmt.Errorf("expected field argument in %s(): compute the argument in a subquery", c.name)
}

// setOptions reports whether the arguments after the first are valid.
func (c *call) setOptions(args []ql.Expr) bool {
	for ; isRanking(c.name) && len(args) > 1; args = args[1:] {
		tag, ok := args[0].(*ql.VarRef)
		if !ok {
			return false
		}
		c.perTags = append(c.perTags, tag.Val)
	}

	hasCount := isRanking(c.name) || c.name == "moving_average"
	if len(args) != 1 {
		return len(args) == 0 && !hasCount && c.name != "percentile"
	}

	switch e := args[0].(type) {
	case *ql.DurationLiteral:
		c.unit = e.Val
		return c.hasUnit && c.unit > 0
	case *ql.NumberLiteral:
		c.percent = e.Val
	case *ql.IntegerLiteral:
		c.percent = float64(e.Val)
		c.count = int(min(e.Val, math.MaxInt32))
		if hasCount {
			return e.Val > 0
		}
	default:
		return false
	}
	return c.name == "percentile"
}

// A term is a compiled expression of the select list.
type term struct {
	typ        ql.DataType
	isConstant bool
	eval       func(*operands) any
}

// operands holds the values of selection.calls and selection.refs at one time.
type operands struct{ calls, refs []any }

func (s *selection) compileTerm(e ql.Expr) (term, error) {
	s.memory.Charge(keyBytes)
	switch e := unwrap(e).(type) {
	case *ql.NumberLiteral, *ql.IntegerLiteral, *ql.UnsignedLiteral, *ql.BooleanLiteral:
		value := ql.Eval(e, nil)
		return term{ql.InspectDataType(value), true, func(*operands) any { return value }}, nil
	case *ql.VarRef:
		if e.Val != "time" {
			return s.refTerm(e), nil
		}
	case *ql.BinaryExpr:
		return s.operatorTerm(e)
	case *ql.Call:
		if _, readsPoints := signatures[e.Name]; readsPoints {
			return s.callTerm(e)
		}
		return s.mathTerm(e)
	}
	return term{}, unsupported("selecting %.64s in this position", e)
}

func (s *selection) refTerm(ref *ql.VarRef) term {
	i := len(s.refs)
	s.refs = append(s.refs, ref)
	s.refTypes = append(s.refTypes, s.typeOf(ref))
	return term{typ: s.refTypes[i], eval: func(o *operands) any { return o.refs[i] }}
}

// callTerm adds a call to s, unless it has an equal one.
func (s *selection) callTerm(e *ql.Call) (term, error) {
	c, err := s.compileCall(e)
	if err != nil {
		return term{}, err
	}
	c.text = e.String()
	s.memory.Charge(int64(len(c.text)))
	i := slices.IndexFunc(s.calls, func(other *call) bool { return other.text == c.text })
	if i < 0 {
		i = len(s.calls)
		s.calls = append(s.calls, c)
	}
	return term{typ: c.typ, eval: func(o *operands) any { return o.calls[i] }}, nil
}

func (s *selection) operatorTerm(e *ql.BinaryExpr) (term, error) {
	x, errX := s.compileTerm(e.LHS)
	y, errY := s.compileTerm(e.RHS)
	if err := cmp.Or(errX, errY); err != nil {
		return term{}, err
	}
	op := newOperator(e.Op)
	typ := cmp.Or(x.typ, y.typ)
	if x.typ != ql.Unknown && y.typ != ql.Unknown {
		typ = ql.InspectDataType(op.apply(x.typ.Zero(), y.typ.Zero()))
		if typ == ql.Unknown {
			return term{}, fmt.Errorf("incompatible types: %s %s %s", x.typ, e.Op, y.typ)
		}
	}
	return term{typ, x.isConstant && y.isConstant, func(o *operands) any { return op.apply(x.eval(o), y.eval(o)) }}, nil
}

// An operator computes x op y with InfluxDB's own evaluator.
type operator struct {
	expr ql.BinaryExpr
	x, y any
}

func newOperator(op ql.Token) *operator {
	return &operator{expr: ql.BinaryExpr{Op: op, LHS: &ql.VarRef{Val: "x"}, RHS: &ql.VarRef{Val: "y"}}}
}

func (o *operator) apply(x, y any) any {
	o.x, o.y = x, y
	evaluator := ql.ValuerEval{Valuer: o, IntegerFloatDivision: true}
	return evaluator.Eval(&o.expr)
}

// Value implements ql.Valuer.
func (o *operator) Value(name string) (any, bool) {
	if name == "x" {
		return o.x, true
	}
	return o.y, true
}

var (
	unaryMath = map[string]func(float64) float64{
		"abs": math.Abs, "ceil": math.Ceil, "floor": math.Floor, "round": math.Round,
		"sin": math.Sin, "cos": math.Cos, "tan": math.Tan, "asin": math.Asin, "acos": math.Acos, "atan": math.Atan,
		"sqrt": math.Sqrt, "exp": math.Exp, "ln": math.Log, "log2": math.Log2, "log10": math.Log10,
	}
	binaryMath = map[string]func(x, y float64) float64{
		"pow": math.Pow, "atan2": math.Atan2,
		"log": func(x, base float64) float64 { return math.Log(x) / math.Log(base) },
	}
)

// keepsType reports whether a mathematical function maps integers to integers.
func keepsType(name string) bool {
	return name == "abs" || name == "ceil" || name == "floor" || name == "round"
}

func (s *selection) mathTerm(e *ql.Call) (term, error) {
	f, arity := binaryMath[e.Name], 2
	if unary := unaryMath[e.Name]; unary != nil {
		f, arity = func(x, _ float64) float64 { return unary(x) }, 1
	}
	if f == nil {
		return term{}, unsupported("the function %s()", e.Name)
	}
	if len(e.Args) != arity {
		return term{}, fmt.Errorf("invalid number of arguments for %s, expected %d, got %d", e.Name, arity, len(e.Args))
	}

	result := term{typ: ql.Float, isConstant: true}
	var args []term
	for _, arg := range e.Args {
		t, err := s.compileTerm(arg)
		if err != nil {
			return term{}, err
		}
		if t.typ != ql.Unknown && !isNumeric(t.typ) {
			return term{}, fmt.Errorf("%s() takes a number, not a %s", e.Name, t.typ)
		}
		result.isConstant = result.isConstant && t.isConstant
		args = append(args, t)
	}
	if typ := args[0].typ; keepsType(e.Name) && typ != ql.Float {
		return integerMath(e.Name, args[0]), nil
	}

	result.eval = func(o *operands) any {
		var numbers [2]float64
		for i, arg := range args {
			value := arg.eval(o)
			if value == nil {
				return nil
			}
			numbers[i] = number[float64](value)
		}
		return f(numbers[0], numbers[1])
	}
	return result, nil
}

// integerMath applies a function of keepsType without a conversion to float64, which would round.
func integerMath(name string, x term) term {
	return term{x.typ, x.isConstant, func(o *operands) any {
		value := x.eval(o)
		if n, ok := value.(int64); ok && n < 0 && name == "abs" {
			return -n
		}
		return value
	}}
}
