package query

import (
	"cmp"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file compiles SQL expressions into closures, called operands, that are evaluated at a
// cursor. A scope resolves the names: rowScope for table rows, groupScope for merged aggregates,
// and listRow for information_schema. Comparisons are in compare.go, and JSON tags are at the end
// of this file.
//
// Evaluation returns no errors: an invalid operation, such as a division by zero, yields NULL.
// After cancellation it may yield wrong values, so callers must check the context (see causeOr).

// cursor is the input of an expression: either one row in a batch of a table, or one merged
// group of an aggregate query.
type cursor struct {
	table     *vnode.Table
	rows      *sql.Rows
	row       int
	group     *group
	cancelled func() bool // reports whether the query was cancelled; may be nil
}

// rowsPerCancelCheck is the number of rows evaluated between cancellation checks.
const rowsPerCancelCheck = 16

// isCancelled reports whether the query was cancelled, in which case its result is discarded.
func (c *cursor) isCancelled() bool { return c.cancelled != nil && c.cancelled() }

// operand is a compiled expression.
type operand struct {
	eval   func(*cursor) sql.Value
	column sql.Column // type and declared length of the result; its name is not used
	// isConstant is true if the value is constant. Time literals and quoted numbers are then
	// converted only once.
	isConstant   bool
	isJSONMember bool // the value is a member of a JSON tag; see coerce
}

// scope resolves the names and functions in an expression.
type scope interface {
	ref(*sql.Ref) (operand, error)
	// call resolves a scope-specific function. It returns false for any other function.
	call(*sql.Call) (operand, bool, error)
}

// compiler turns expressions into operands.
type compiler struct {
	scope     scope
	moment    sql.TimeContext
	precision sql.Precision
	session   Session
	cancelled func() bool // cancellation check, passed on to cursors
}

// isCancelled reports whether the query was cancelled.
func (k *compiler) isCancelled() bool { return k.cancelled != nil && k.cancelled() }

// value evaluates a constant operand.
func (k *compiler) value(o operand) sql.Value { return o.eval(&cursor{cancelled: k.cancelled}) }

func unsupported(what string) error {
	return &sql.Error{Code: sql.CodeNotSupported, Text: what + " is not supported in this version"}
}

func wrongTypeError(e sql.Expr, reason string) error {
	return &sql.Error{Code: sql.CodeValueType, Text: "Invalid value type: " + sql.Brief(e) + ": " + reason}
}

func constant(v sql.Value, c sql.Column) operand {
	return operand{eval: func(*cursor) sql.Value { return v }, column: c, isConstant: true}
}

func boolean(f func(*cursor) (is, known bool), isConstant bool) operand {
	return operand{column: column("", sql.TypeBool), isConstant: isConstant, eval: func(c *cursor) sql.Value {
		is, known := f(c)
		if !known {
			return sql.Value{}
		}
		return sql.Bool(is)
	}}
}

// compile compiles e in time linear in its length, and folds constants.
func (k *compiler) compile(e sql.Expr) (operand, error) {
	if l, ok := e.(*sql.Literal); ok {
		return constant(l.Value, literalColumn(l.Value)), nil
	}
	o, err := k.operator(e)
	if err == nil && o.isConstant {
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
		return boolean(func(c *cursor) (bool, bool) { return x.eval(c).IsNull() != e.Not, true }, x.isConstant), err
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

// call resolves a function call, first in the scope and then among the global functions.
func (k *compiler) call(e *sql.Call) (operand, error) {
	if o, ok, err := k.scope.call(e); ok || err != nil {
		return o, err
	}
	if len(e.Args) == 0 {
		switch e.Name {
		case "now", "today":
			ts, err := k.moment.Time(e, k.precision)
			return constant(timestampValue(ts), column("", sql.TypeTimestamp)), err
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
	return operand{}, noFunctionError(e.Name)
}

func (k *compiler) unary(e *sql.Unary) (operand, error) {
	x, err := k.compile(e.X)
	if err != nil {
		return operand{}, err
	}
	if e.Op == sql.OpNot {
		x = x.coerce(sql.TypeBool)
		return boolean(func(c *cursor) (bool, bool) {
			is, known := truth(x.eval(c))
			return !is, known
		}, x.isConstant), nil
	}
	return arithmetic(func(a, _ float64) (float64, bool) { return -a, true }, x.coerce(sql.TypeDouble), constant(integer(0), column("", sql.TypeBigInt))), nil
}

func (k *compiler) binary(e *sql.Binary) (operand, error) {
	if e.Op == sql.OpAdd || e.Op == sql.OpSub {
		if d, ok := e.Y.(sql.Duration); ok {
			return k.addDuration(e, d)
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
	x, y = x.coerce(y.column.Type), y.coerce(x.column.Type)
	isConstant := x.isConstant && y.isConstant
	switch e.Op {
	case sql.OpKey, sql.OpContains:
		return jsonKey(e, x, y)
	case sql.OpAnd, sql.OpOr:
		return boolean(func(c *cursor) (bool, bool) { return logical(e.Op == sql.OpOr, x, y, c) }, isConstant), nil
	case sql.OpEq, sql.OpNe, sql.OpLt, sql.OpLe, sql.OpGt, sql.OpGe:
		return k.comparison(e, x, y)
	case sql.OpLike, sql.OpNotLike:
		return compileLike(e, x, y)
	case sql.OpAdd, sql.OpSub, sql.OpMul, sql.OpDiv, sql.OpMod:
		if x.column.Type.Storage() == sql.StoreBytes || y.column.Type.Storage() == sql.StoreBytes {
			return operand{}, wrongTypeError(e, "arithmetic requires numbers, not text")
		}
		return arithmetic(operators[e.Op], x, y), nil
	}
	return operand{}, unsupported("operator in " + sql.Brief(e))
}

// addDuration compiles a timestamp plus or minus a duration. A numeric or string literal on the
// left is converted to a timestamp.
func (k *compiler) addDuration(e *sql.Binary, d sql.Duration) (operand, error) {
	var x operand
	var err error
	if l, ok := e.X.(*sql.Literal); ok {
		var ts int64
		ts, err = k.moment.Time(l, k.precision)
		x = constant(timestampValue(ts), column("", sql.TypeTimestamp))
	} else {
		x, err = k.compile(e.X)
	}
	if err != nil {
		return operand{}, err
	}
	if x.column.Type != sql.TypeTimestamp {
		return operand{}, wrongTypeError(e, "a duration can only be added to or subtracted from a time")
	}
	minus, m, p := e.Op == sql.OpSub, k.moment, k.precision
	if x.isConstant {
		_, err = m.Add(k.value(x).Int, d, minus, p)
	}
	return operand{column: x.column, isConstant: x.isConstant, eval: func(c *cursor) sql.Value {
		v := x.eval(c)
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
func arithmetic(f func(a, b float64) (float64, bool), x, y operand) operand {
	return operand{column: column("", sql.TypeDouble), isConstant: x.isConstant && y.isConstant, eval: func(c *cursor) sql.Value {
		a, okA := number(x.eval(c))
		b, okB := number(y.eval(c))
		if r, ok := f(a, b); ok && okA && okB {
			return sql.Value{Type: sql.TypeDouble, Float: r}
		}
		return sql.Value{}
	}}
}

// number converts v to a float64. It returns false for NULL and text.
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

// truth converts v to a boolean. known is false for NULL and text.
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

// unsupportedFunctions are the functions of TDengine that this version does not run. A call
// of one is reported as unsupported, not as unknown.
var unsupportedFunctions = strings.Fields(`
	abs acos asin atan ceil cos degrees exp floor greatest least ln log mod pi pow radians rand round sign sin sqrt tan
	truncate crc32 trunc
	ascii char char_length concat concat_ws length lower ltrim position repeat replace rtrim substr substring
	substring_index trim upper md5 sha sha1 sha2 to_base64 from_base64 mask_full mask_partial mask_none
	cast to_char to_iso8601 to_json to_timestamp to_unixtimestamp timediff timetruncate timezone week weekday weekofyear
	dayofweek date if ifnull nullif nvl nvl2 coalesce isnull isnotnull
	apercentile elapsed group_concat histogram hyperloglog leastsquares percentile std stddev stddev_pop stddev_samp
	var_pop var_samp variance
	bottom cols interp last_row mode sample tail top unique
	csum derivative diff fill_forward forecast irate lag lead mavg statecount stateduration twa
	st_astext st_contains st_containsproperly st_covers st_equals st_geomfromtext st_intersects st_makepoint st_touches
	count sum avg min max first last spread`) // the last line is for aggregates without FROM

// noFunctionError returns the error for an unsupported or unknown function.
func noFunctionError(name string) error {
	if slices.Contains(unsupportedFunctions, name) {
		return unsupported("function " + name + "()")
	}
	return &sql.Error{Code: sql.CodeNoFunction, Text: "Function does not exist: " + name + "()"}
}

// jsonKey compiles x->y and x CONTAINS y. x->y is NULL if the key is missing or null.
func jsonKey(e *sql.Binary, x, y operand) (operand, error) {
	if x.column.Type != sql.TypeJSON || y.column.Type != sql.TypeVarchar {
		return operand{}, wrongTypeError(e, e.Op.String()+" takes a JSON tag and a string")
	}
	member := func(c *cursor) string {
		var object map[string]json.RawMessage
		_ = json.Unmarshal([]byte(x.eval(c).Text), &object) // a non-object has no keys
		return string(object[y.eval(c).Text])
	}
	if e.Op == sql.OpContains {
		return boolean(func(c *cursor) (bool, bool) { return member(c) != "", true }, false), nil
	}
	return operand{column: x.column, isJSONMember: true, eval: func(c *cursor) sql.Value {
		if raw := member(c); raw != "" && raw != "null" {
			return sql.Value{Type: sql.TypeJSON, Text: raw}
		}
		return sql.Value{}
	}}, nil
}

// coerce converts a member of a JSON tag to the kind of other: text, number or boolean. Values
// of a different kind become NULL. Any other operand is returned unchanged.
func (o operand) coerce(other sql.Type) operand {
	if !o.isJSONMember || other == sql.TypeJSON {
		return o
	}
	return operand{column: column("", other), eval: func(c *cursor) sql.Value {
		if v := jsonScalar(o.eval(c).Text); jsonKind(v.Type) == jsonKind(other) {
			return v
		}
		return sql.Value{}
	}}
}

// jsonKind maps t to one representative type for each JSON kind.
func jsonKind(t sql.Type) sql.Type {
	switch {
	case t == sql.TypeNull, t == sql.TypeBool:
		return t
	case t.Storage() == sql.StoreBytes:
		return sql.TypeVarchar
	}
	return sql.TypeDouble
}

// jsonScalar parses a JSON scalar. It returns NULL for arrays and objects.
func jsonScalar(raw string) sql.Value {
	if n, err := strconv.ParseInt(raw, 10, 64); err == nil {
		return integer(n)
	}
	var v any
	_ = json.Unmarshal([]byte(raw), &v) // on error v stays nil
	switch v := v.(type) {
	case string:
		return text(v)
	case float64:
		return sql.Value{Type: sql.TypeDouble, Float: v}
	case bool:
		return sql.Bool(v)
	}
	return sql.Value{}
}

// canonicalJSON returns the same value for all spellings of a JSON scalar, such as 2 and
// 2.0. Lists and objects are returned unchanged.
func canonicalJSON(v sql.Value) sql.Value {
	switch s := jsonScalar(v.Text); {
	case s.IsNull():
		return v
	case s.Type == sql.TypeDouble && s.Float == math.Trunc(s.Float) && math.Abs(s.Float) < 1<<63:
		return integer(int64(s.Float))
	default:
		return s
	}
}

// compareJSON orders JSON texts by kind, then by value.
func compareJSON(a, b string) int {
	x, y := jsonScalar(a), jsonScalar(b)
	if order := cmp.Compare(jsonKind(x.Type), jsonKind(y.Type)); order != 0 || x.IsNull() {
		return cmp.Or(order, cmp.Compare(a, b))
	}
	return compareValues(x, y)
}
