package expr

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file compiles SQL expressions into closures, called operands, and implements arithmetic and
// logic. A Compiler and a Cursor each belong to one goroutine.
//
// Evaluation returns no errors: an invalid operation, such as a division by zero, yields NULL.
// After cancellation it may yield wrong values, which the caller must discard.

// Cursor is the input of an expression: one row in a batch of a table. Only the operands of a Scope
// read Table, Rows and Row, so a Scope with another source of values may leave them unset.
type Cursor struct {
	Table     *catalog.Table
	Rows      *sql.Rows
	Row       int
	Cancelled func() bool // reports whether the query was cancelled; may be nil
}

// IsCancelled reports whether the query was cancelled, in which case its result is discarded.
func (c *Cursor) IsCancelled() bool { return c.Cancelled != nil && c.Cancelled() }

// Operand is a compiled expression.
type Operand struct {
	Eval   func(*Cursor) sql.Value
	Column sql.Column // type and declared length of the result; its name is not used
	// isConstant is true if the value is constant. Time literals and quoted numbers are then
	// converted only once.
	isConstant   bool
	IsJSONMember bool // the value is a member of a JSON tag; see Coerce
}

// Scope resolves the names and functions in an expression.
type Scope interface {
	Ref(*sql.Ref) (Operand, error)
	// Call resolves a scope-specific function. It returns false for any other function.
	Call(*sql.Call) (Operand, bool, error)
}

// MemberScope is a Scope that may have the value of tag->'key' without having the tag, as after
// GROUP BY tag->'key'.
type MemberScope interface {
	// JSONMember resolves tag->'key'. It returns false if the member must be read from the tag.
	JSONMember(*sql.Binary) (Operand, bool)
}

// Compiler turns expressions into operands.
type Compiler struct {
	Scope     Scope
	Time      sql.TimeContext
	Precision sql.Precision
	User      string      // result of CURRENT_USER()
	Database  string      // result of DATABASE(); empty means NULL
	Cancelled func() bool // cancellation check, passed on to cursors
}

// IsCancelled reports whether the query was cancelled.
func (comp *Compiler) IsCancelled() bool { return comp.Cancelled != nil && comp.Cancelled() }

// value evaluates a constant operand.
func (comp *Compiler) value(o Operand) sql.Value { return o.Eval(&Cursor{Cancelled: comp.Cancelled}) }

func wrongTypeError(e sql.Expr, reason string) error {
	return &sql.Error{Code: sql.CodeValueType, Text: "Invalid value type: " + sql.Brief(e) + ": " + reason}
}

func constant(v sql.Value, c sql.Column) Operand {
	return Operand{Eval: func(*Cursor) sql.Value { return v }, Column: c, isConstant: true}
}

func boolean(f func(*Cursor) (is, known bool), isConstant bool) Operand {
	return Operand{Column: fixedType(sql.TypeBool), isConstant: isConstant, Eval: func(c *Cursor) sql.Value {
		is, known := f(c)
		if !known {
			return sql.Value{}
		}
		return sql.Bool(is)
	}}
}

// Compile compiles e in time linear in its length, and folds constants.
func (comp *Compiler) Compile(e sql.Expr) (Operand, error) {
	if l, ok := e.(*sql.Literal); ok {
		return constant(l.Value, literalColumn(l.Value)), nil
	}
	o, err := comp.compileOperator(e)
	if err == nil && o.isConstant {
		o = constant(comp.value(o), o.Column)
	}
	return o, err
}

func (comp *Compiler) compileOperator(e sql.Expr) (Operand, error) {
	switch e := e.(type) {
	case *sql.Ref:
		return comp.Scope.Ref(e)
	case *sql.Call:
		return comp.compileCall(e)
	case *sql.Unary:
		return comp.compileUnary(e)
	case *sql.Binary:
		return comp.compileBinary(e)
	case *sql.Between:
		return comp.compileBetween(e)
	case *sql.In:
		return comp.compileIn(e)
	case *sql.IsNull:
		x, err := comp.Compile(e.X)
		return boolean(func(c *Cursor) (bool, bool) { return x.Eval(c).IsNull() != e.Not, true }, x.isConstant), err
	}
	return Operand{}, sql.Unsupported("expression " + sql.Brief(e))
}

func literalColumn(v sql.Value) sql.Column {
	c := fixedType(v.Type)
	if v.Type == sql.TypeVarchar {
		c.Length = len(v.Text)
	}
	return c
}

func (comp *Compiler) compileUnary(e *sql.Unary) (Operand, error) {
	x, err := comp.Compile(e.X)
	if err != nil {
		return Operand{}, err
	}
	if e.Op == sql.OpNot {
		x = x.Coerce(sql.TypeBool)
		return boolean(func(c *Cursor) (bool, bool) {
			is, known := truth(x.Eval(c))
			return !is, known
		}, x.isConstant), nil
	}
	return arithmetic(func(a, _ float64) (float64, bool) { return -a, true }, x.Coerce(sql.TypeDouble), constant(integer(0), fixedType(sql.TypeBigInt))), nil
}

func (comp *Compiler) compileBinary(e *sql.Binary) (Operand, error) {
	if e.Op == sql.OpAdd || e.Op == sql.OpSub {
		if d, ok := e.Y.(sql.Duration); ok {
			return comp.addDuration(e, d)
		}
	}
	if members, ok := comp.Scope.(MemberScope); ok && e.Op == sql.OpKey {
		if key, ok := members.JSONMember(e); ok {
			return key, nil
		}
	}
	x, err := comp.Compile(e.X)
	if err != nil {
		return Operand{}, err
	}
	y, err := comp.Compile(e.Y)
	if err != nil {
		return Operand{}, err
	}
	x, y = x.Coerce(y.Column.Type), y.Coerce(x.Column.Type)
	isConstant := x.isConstant && y.isConstant
	switch e.Op {
	case sql.OpKey, sql.OpContains:
		return jsonKey(e, x, y)
	case sql.OpAnd, sql.OpOr:
		return boolean(func(c *Cursor) (bool, bool) { return logical(e.Op == sql.OpOr, x, y, c) }, isConstant), nil
	case sql.OpEq, sql.OpNe, sql.OpLt, sql.OpLe, sql.OpGt, sql.OpGe:
		return comp.compileComparison(e, x, y)
	case sql.OpLike, sql.OpNotLike:
		return compileLike(e, x, y)
	case sql.OpAdd, sql.OpSub, sql.OpMul, sql.OpDiv, sql.OpMod:
		if x.Column.Type.Storage() == sql.StoreBytes || y.Column.Type.Storage() == sql.StoreBytes {
			return Operand{}, wrongTypeError(e, "arithmetic requires numbers, not text")
		}
		return arithmetic(operators[e.Op], x, y), nil
	}
	return Operand{}, sql.Unsupported("operator in " + sql.Brief(e))
}

// addDuration compiles a timestamp plus or minus a duration. A numeric or string literal on the
// left is converted to a timestamp.
func (comp *Compiler) addDuration(e *sql.Binary, d sql.Duration) (Operand, error) {
	var x Operand
	var err error
	if l, ok := e.X.(*sql.Literal); ok {
		var ts int64
		ts, err = comp.Time.Time(l, comp.Precision)
		x = constant(timestampValue(ts), fixedType(sql.TypeTimestamp))
	} else {
		x, err = comp.Compile(e.X)
	}
	if err != nil {
		return Operand{}, err
	}
	if x.Column.Type != sql.TypeTimestamp {
		return Operand{}, wrongTypeError(e, "a duration can only be added to or subtracted from a time")
	}
	minus, m, p := e.Op == sql.OpSub, comp.Time, comp.Precision
	if x.isConstant {
		_, err = m.Add(comp.value(x).Int, d, minus, p)
	}
	return Operand{Column: x.Column, isConstant: x.isConstant, Eval: func(c *Cursor) sql.Value {
		v := x.Eval(c)
		ts, err := m.Add(v.Int, d, minus, p)
		if v.IsNull() || err != nil {
			return sql.Value{}
		}
		return timestampValue(ts)
	}}, err
}

// operators maps arithmetic operators to their functions. A false result means NULL.
var operators = map[sql.Op]func(a, b float64) (float64, bool){
	sql.OpAdd: func(a, b float64) (float64, bool) { return a + b, true },
	sql.OpSub: func(a, b float64) (float64, bool) { return a - b, true },
	sql.OpMul: func(a, b float64) (float64, bool) { return a * b, true },
	sql.OpDiv: func(a, b float64) (float64, bool) { return a / b, b != 0 },
	sql.OpMod: func(a, b float64) (float64, bool) { return math.Mod(a, b), b != 0 },
}

// arithmetic returns an operand that applies f to x and y. The result is always DOUBLE, as
// TDengine clients expect.
func arithmetic(f func(a, b float64) (float64, bool), x, y Operand) Operand {
	return Operand{Column: fixedType(sql.TypeDouble), isConstant: x.isConstant && y.isConstant, Eval: func(c *Cursor) sql.Value {
		a, okA := Number(x.Eval(c))
		b, okB := Number(y.Eval(c))
		if r, ok := f(a, b); ok && okA && okB {
			return sql.Value{Type: sql.TypeDouble, Float: r}
		}
		return sql.Value{}
	}}
}

// Number converts v to a float64. It returns false for NULL and text.
func Number(v sql.Value) (float64, bool) {
	switch {
	case v.Type == sql.TypeUBigInt:
		return float64(uint64(v.Int)), true
	case v.Type.Storage() == sql.StoreInts:
		return float64(v.Int), true
	case v.Type.Storage() == sql.StoreFloats:
		return v.Float, true
	}
	return 0, false
}

// truth converts v to a boolean. known is false for NULL and text.
func truth(v sql.Value) (is, known bool) {
	n, ok := Number(v)
	return n != 0, ok
}

// logical evaluates AND or OR in three-valued logic. decisive is the value of an operand
// that settles the result: false for AND, true for OR.
func logical(decisive bool, x, y Operand, c *Cursor) (is, known bool) {
	a, knownA := truth(x.Eval(c))
	if knownA && a == decisive {
		return decisive, true
	}
	b, knownB := truth(y.Eval(c))
	if knownB && b == decisive {
		return decisive, true
	}
	return !decisive, knownA && knownB
}

// AllTrue reports whether every condition is true at c. NULL counts as false.
func AllTrue(conditions []Operand, c *Cursor) bool {
	for _, o := range conditions {
		if is, known := truth(o.Eval(c)); !is || !known {
			return false
		}
	}
	return true
}

// These helpers build values and result types.
func text(s string) sql.Value           { return sql.Value{Type: sql.TypeVarchar, Text: s} }
func integer(n int64) sql.Value         { return sql.Value{Type: sql.TypeBigInt, Int: n} }
func timestampValue(ts int64) sql.Value { return sql.Value{Type: sql.TypeTimestamp, Int: ts} }
func varcharType(length int) sql.Column { return sql.Column{Type: sql.TypeVarchar, Length: length} }
func fixedType(t sql.Type) sql.Column   { return sql.Column{Type: t, Length: t.Width()} }
