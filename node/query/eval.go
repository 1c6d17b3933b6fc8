package query

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// cursor is the place at which an expression is evaluated: one row of a batch
// of one table, or one finished group of aggregates.
type cursor struct {
	table *vnode.Table
	rows  *sql.Rows
	row   int
	group *group
	gone  func() bool // whoever asked waits no longer; nil: nobody can know
}

// rowsAtOnce is how many rows are looked at without asking whether anybody still
// waits for them.
const rowsAtOnce = 16

// left reports whether nobody waits for the answer any more: what comes of it
// does not matter then.
func (c *cursor) left() bool { return c.gone != nil && c.gone() }

// operand is an expression that is ready to be evaluated.
type operand struct {
	eval   func(*cursor) sql.Value
	column sql.Column // type and declared length of the result; its name is not used
	// fixed says that the value is the same everywhere; time literals and
	// numbers in quotes are then converted once.
	fixed  bool
	member bool // of a JSON tag: see beside
}

// scope says what names and functions mean where an expression stands.
type scope interface {
	ref(*sql.Ref) (operand, error)
	// call resolves a function that depends on the place; false leaves it to
	// those that do not.
	call(*sql.Call) (operand, bool, error)
}

// compiler turns expressions into operands.
type compiler struct {
	scope     scope
	moment    sql.Moment
	precision sql.Precision
	session   Session
	gone      func() bool // of the cursors of its operands
}

// left is that of a cursor.
func (k *compiler) left() bool { return k.gone != nil && k.gone() }

// value is that of an operand that is the same everywhere.
func (k *compiler) value(o operand) sql.Value { return o.eval(&cursor{gone: k.gone}) }

func unsupported(what string) error {
	return &sql.Error{Code: sql.CodeNotSupported, Text: what + " is not supported in this version"}
}

func wrongType(e sql.Expr, why string) error {
	return &sql.Error{Code: sql.CodeValueType, Text: "Invalid value type: " + sql.Brief(e) + ": " + why}
}

func constant(v sql.Value, c sql.Column) operand {
	return operand{eval: func(*cursor) sql.Value { return v }, column: c, fixed: true}
}

func boolean(f func(*cursor) (is, known bool), fixed bool) operand {
	return operand{column: column("", sql.TypeBool), fixed: fixed, eval: func(c *cursor) sql.Value {
		is, known := f(c)
		if !known {
			return sql.Value{}
		}
		return sql.Bool(is)
	}}
}

// compile prepares e, in the time that it is long. What is the same everywhere is
// evaluated here, and never again.
func (k *compiler) compile(e sql.Expr) (operand, error) {
	if l, ok := e.(*sql.Literal); ok {
		return constant(l.Value, literalColumn(l.Value)), nil
	}
	o, err := k.operator(e)
	if err == nil && o.fixed {
		o = constant(k.value(o), o.column)
	}
	return o, err
}

func (k *compiler) operator(e sql.Expr) (operand, error) {
	switch e := e.(type) {
	case *sql.Ref:
		return k.scope.ref(e)
	case *sql.Call:
		return k.call(e)
	case *sql.Unary:
		return k.unary(e)
	case *sql.Binary:
		return k.binary(e)
	case *sql.Between:
		return k.between(e)
	case *sql.In:
		return k.in(e)
	case *sql.IsNull:
		x, err := k.compile(e.X)
		return boolean(func(c *cursor) (bool, bool) { return x.eval(c).IsNull() != e.Not, true }, x.fixed), err
	}
	return operand{}, unsupported("expression " + sql.Brief(e))
}

func literalColumn(v sql.Value) sql.Column {
	c := column("", v.Type)
	if v.Type == sql.TypeVarchar {
		c.Length = len(v.Text)
	}
	return c
}

// call resolves functions: those of the place first, then those that are the
// same everywhere.
func (k *compiler) call(e *sql.Call) (operand, error) {
	if o, ok, err := k.scope.call(e); ok || err != nil {
		return o, err
	}
	if len(e.Args) == 0 {
		switch e.Name {
		case "now", "today":
			ts, err := k.moment.Time(e, k.precision)
			return constant(instant(ts), column("", sql.TypeTimestamp)), err
		case "server_version", "client_version":
			return constant(text(Version), varchar("", len(Version))), nil
		case "server_status":
			return constant(integer(1), column("", sql.TypeInt)), nil
		case "current_user", "user":
			return constant(text(k.session.User), varchar("", len(k.session.User))), nil
		case "database":
			v := text(k.session.Database)
			if k.session.Database == "" {
				v = sql.Value{}
			}
			return constant(v, varchar("", 64)), nil
		}
	}
	return operand{}, noFunction(e.Name)
}

func (k *compiler) unary(e *sql.Unary) (operand, error) {
	x, err := k.compile(e.X)
	if err != nil {
		return operand{}, err
	}
	if e.Op == sql.OpNot {
		x = x.beside(sql.TypeBool)
		return boolean(func(c *cursor) (bool, bool) {
			is, known := truth(x.eval(c))
			return !is, known
		}, x.fixed), nil
	}
	return arithmetic(func(a, _ float64) (float64, bool) { return -a, true }, x.beside(sql.TypeDouble), constant(integer(0), column("", sql.TypeBigInt))), nil
}

func (k *compiler) binary(e *sql.Binary) (operand, error) {
	if e.Op == sql.OpAdd || e.Op == sql.OpSub {
		if d, ok := e.Y.(sql.Duration); ok {
			return k.shifted(e, d)
		}
	}
	if groups, ok := k.scope.(*groupScope); ok && e.Op == sql.OpKey {
		if key, ok := groups.jsonMember(e); ok {
			return key, nil
		}
	}
	x, err := k.compile(e.X)
	if err != nil {
		return operand{}, err
	}
	y, err := k.compile(e.Y)
	if err != nil {
		return operand{}, err
	}
	x, y = x.beside(y.column.Type), y.beside(x.column.Type)
	fixed := x.fixed && y.fixed
	switch e.Op {
	case sql.OpKey, sql.OpContains:
		return jsonKey(e, x, y)
	case sql.OpAnd, sql.OpOr:
		return boolean(func(c *cursor) (bool, bool) { return logical(e.Op == sql.OpOr, x, y, c) }, fixed), nil
	case sql.OpEq, sql.OpNe, sql.OpLt, sql.OpLe, sql.OpGt, sql.OpGe:
		return k.comparison(e, x, y)
	case sql.OpLike, sql.OpNotLike:
		return likeness(e, x, y)
	case sql.OpAdd, sql.OpSub, sql.OpMul, sql.OpDiv, sql.OpMod:
		if x.column.Type.Storage() == sql.StoreBytes || y.column.Type.Storage() == sql.StoreBytes {
			return operand{}, wrongType(e, "text is no number")
		}
		return arithmetic(operators[e.Op], x, y), nil
	}
	return operand{}, unsupported("operator in " + sql.Brief(e))
}

// shifted is a time plus or minus a duration. A number or a text that is moved is
// a time.
func (k *compiler) shifted(e *sql.Binary, d sql.Duration) (operand, error) {
	var x operand
	var err error
	if l, ok := e.X.(*sql.Literal); ok {
		var ts int64
		ts, err = k.moment.Time(l, k.precision)
		x = constant(instant(ts), column("", sql.TypeTimestamp))
	} else {
		x, err = k.compile(e.X)
	}
	if err != nil {
		return operand{}, err
	}
	if x.column.Type != sql.TypeTimestamp {
		return operand{}, wrongType(e, "a duration can only be added to or subtracted from a time")
	}
	minus, m, p := e.Op == sql.OpSub, k.moment, k.precision
	if x.fixed {
		_, err = m.Move(k.value(x).Int, d, minus, p)
	}
	return operand{column: x.column, fixed: x.fixed, eval: func(c *cursor) sql.Value {
		v := x.eval(c)
		ts, err := m.Move(v.Int, d, minus, p)
		if v.IsNull() || err != nil {
			return sql.Value{}
		}
		return instant(ts)
	}}, err
}

// operators are the arithmetic ones; false is NULL.
var operators = map[sql.Op]func(a, b float64) (float64, bool){
	sql.OpAdd: func(a, b float64) (float64, bool) { return a + b, true },
	sql.OpSub: func(a, b float64) (float64, bool) { return a - b, true },
	sql.OpMul: func(a, b float64) (float64, bool) { return a * b, true },
	sql.OpDiv: func(a, b float64) (float64, bool) { return a / b, b != 0 },
	sql.OpMod: func(a, b float64) (float64, bool) { return math.Mod(a, b), b != 0 },
}

// arithmetic is DOUBLE, whatever it is made of: so clients of this dialect
// expect it.
func arithmetic(f func(a, b float64) (float64, bool), x, y operand) operand {
	return operand{column: column("", sql.TypeDouble), fixed: x.fixed && y.fixed, eval: func(c *cursor) sql.Value {
		a, okA := number(x.eval(c))
		b, okB := number(y.eval(c))
		if r, ok := f(a, b); ok && okA && okB {
			return sql.Value{Type: sql.TypeDouble, Float: r}
		}
		return sql.Value{}
	}}
}

// number is a value as a float; false for NULL and text.
func number(v sql.Value) (float64, bool) {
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

// truth is a value as a condition; NULL is not known.
func truth(v sql.Value) (is, known bool) {
	n, ok := number(v)
	return n != 0, ok
}

// logical evaluates AND or OR in three-valued logic. decisive is the value of an operand
// that settles the result: false for AND, true for OR.
func logical(decisive bool, x, y operand, c *cursor) (is, known bool) {
	a, knownA := truth(x.eval(c))
	if knownA && a == decisive {
		return decisive, true
	}
	b, knownB := truth(y.eval(c))
	if knownB && b == decisive {
		return decisive, true
	}
	return !decisive, knownA && knownB
}
