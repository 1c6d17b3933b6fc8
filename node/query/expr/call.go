package expr

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file resolves a function call, and checks its arguments against the table in functions.go.

// Kind says how a function is executed.
type Kind uint8

// The kinds of functions.
const (
	KindScalar    Kind = iota // see Env.Compile
	KindAggregate             // see Env.BindAggregate
	KindSeries                // see Env.BindSeries
	KindInterp                // INTERP, which the executor implements
)

// Function describes an SQL function. It is read-only.
type Function struct {
	Name         string // lower case
	Aliases      []string
	Kind         Kind
	Selector     bool // each result comes from one input row
	MultiRow     bool // an aggregate with any number of results for a group
	Interpolates bool // an aggregate that depends on the rows around its window
	// Holds marks an aggregate that follows the values of one table through the time without rows. It implies Interpolates.
	Holds bool

	Description string
	Example     string // a SELECT over the table of ExampleSetup

	params params
	// The implementation. The field that is set determines Kind.
	scalar    scalarFunc
	aggregate aggregateFunc
	series    seriesFunc
}

// scalarFunc compiles a call of a scalar function.
type scalarFunc func(*call) (*Expr, error)

// functionsByName indexes the table by name and by alias.
var functionsByName = map[string]*Function{}

func init() {
	for _, f := range Functions() {
		if f.aggregate != nil {
			f.Kind = KindAggregate
		} else if f.series != nil {
			f.Kind = KindSeries
		}
		f.Interpolates = f.Interpolates || f.Holds
		functionsByName[f.Name] = f
		for _, alias := range f.Aliases {
			functionsByName[alias] = f
		}
	}
}

// Lookup returns the function with a lower-case name or alias, or nil if there is none.
func Lookup(name string) *Function {
	switch name {
	case CounterState:
		return counterState
	case CounterJumps:
		return counterJumps
	}
	return functionsByName[name]
}

// Functions returns all functions, in the order of the manual.
func Functions() (all []*Function) {
	for _, s := range sections {
		all = append(all, s.functions...)
	}
	return all
}

// Signature returns the form of a call, such as ROUND(x [, digits]).
func (f *Function) Signature() string {
	list, comma := "", ""
	for _, p := range f.params {
		item := comma + p.name
		if p.repeats > 0 {
			item += ", ..."
		}
		if p.isOptional {
			item = " [" + item + "]"
		}
		list, comma = list+item, ", "
	}
	return strings.ToUpper(f.Name) + "(" + strings.TrimSpace(list) + ")"
}

// class is a set of argument types.
type class struct {
	description string
	accepts     func(col.Type) bool
	coerceTo    col.Column // the type that a NULL or a JSON value takes; zero if it is left alone
}

var (
	anyClass       = &class{"any value", func(col.Type) bool { return true }, col.Column{}}
	numberClass    = &class{"a number", col.Type.Numeric, doubleType}
	integerClass   = &class{"an integer", col.Type.Integer, bigintType}
	textClass      = &class{"a text", isText, varcharType(0)}
	bytesClass     = &class{"a text or binary data", isBytes, varcharType(0)}
	fixedClass     = &class{"a number, a timestamp or a boolean", func(t col.Type) bool { return !isBytes(t) }, doubleType}
	measureClass   = &class{"a number or a timestamp", func(t col.Type) bool { return t.Numeric() || t == col.TypeTimestamp }, doubleType}
	signalClass    = &class{"a number or a boolean", func(t col.Type) bool { return t.Numeric() || t == col.TypeBool }, doubleType}
	timestampClass = &class{"a timestamp", func(t col.Type) bool { return t == col.TypeTimestamp }, col.Column{}}
	durationClass  = &class{description: "a duration of fixed length, such as 1s"}
	timeClass      = &class{"a timestamp, an integer or a time as text",
		func(t col.Type) bool { return t == col.TypeTimestamp || t.Integer() || isText(t) }, varcharType(0)}
)

// param describes a parameter. Optional parameters come last, and only the last may repeat.
type param struct {
	name       string
	class      *class
	isOptional bool
	repeats    int // how many more times it may occur
	isConstant bool
	low, high  float64  // the range of a constant, if they differ
	choices    []string // the values of a constant, in lower case; nil allows any
}

type params []param

func (c *class) named(name string) param { return param{name: name, class: c} }

func (p param) optional() param                 { p.isOptional = true; return p }
func (p param) constant() param                 { p.isConstant = true; return p }
func (p param) upTo(times int) param            { p.repeats = times - 1; return p }
func (p param) between(low, high float64) param { p.low, p.high = low, high; return p.constant() }
func (p param) oneOf(choices string) param      { p.choices = strings.Fields(choices); return p.constant() }

// requirement describes the arguments that p accepts, for errors and for the manual.
func (p param) requirement() string {
	switch {
	case p.choices != nil:
		return "one of " + strings.Join(p.choices, ", ")
	case p.low != p.high:
		return fmt.Sprintf("%s constant from %v to %v", p.class.description, p.low, p.high)
	case p.isConstant:
		return p.class.description + " constant"
	}
	return p.class.description
}

// check returns an error code if p requires a constant and x is not a valid one, and otherwise zero.
func (p param) check(x *Expr) sql.Code {
	switch {
	case p.isConstant && !x.isConstant:
		return errcode.ArgumentType
	case p.isConstant && x.isNull() && (!p.isOptional || p.class != integerClass):
		return errcode.ArgumentType
	case p.low != p.high && (asFloat(x.value) < p.low || asFloat(x.value) > p.high):
		return errcode.ArgumentRange
	case p.choices != nil && !slices.Contains(p.choices, strings.ToLower(formatValue(x.value))):
		return errcode.ArgumentValue
	}
	return 0
}

// arity returns the least and the most arguments of a call.
func (list params) arity() (least, most int) {
	for _, p := range list {
		least += int(bit(!p.isOptional))
		most += 1 + p.repeats
	}
	return least, most
}

// call is a function call whose arguments are compiled and checked.
type call struct {
	*Env
	function *Function
	source   *sql.Call
	args     []*Expr  // a duration is a BIGINT constant in the database's precision
	input    sql.Expr // for an aggregate or a series: an expression that compiles to args[0]
}

// bind resolves a call of a function of the given kind.
func (c *compiler) bind(e *sql.Call, kind Kind) (*call, error) {
	f := Lookup(e.Name)
	if f == nil || (f == counterState || f == counterJumps) && !c.InFragment {
		return nil, noFunctionError(e)
	}
	if f.Kind != kind {
		return nil, errorAt(e, errcode.AggregateHere, "Illegal use of an aggregate: "+sql.Brief(e)+" is not allowed here")
	}
	if least, most := f.params.arity(); len(e.Args) < least {
		return nil, invalid(e, errcode.ArgumentCount, "expected %s", f.Signature())
	} else if len(e.Args) > most {
		return nil, invalid(e, errcode.ArgumentCount, "%s takes at most %d", f.Signature(), most)
	}
	bound := alloc.New(c.Memory, call{Env: c.Env, function: f, source: e})
	for i, arg := range e.Args {
		x, err := c.compileArgument(bound, f.params[min(i, len(f.params)-1)], arg)
		if err != nil {
			return nil, err
		}
		bound.args = alloc.Append(c.Memory, bound.args, x)
	}
	return bound, nil
}

// compileArgument compiles e, the next argument of a call. For the first, it sets bound.input.
func (c *compiler) compileArgument(bound *call, p param, e sql.Expr) (*Expr, error) {
	if p.class == durationClass {
		return bound.duration(p, e)
	}
	switch e.(type) {
	case *sql.Star, sql.Duration:
		return nil, invalid(bound.source, errcode.ArgumentType, "%s cannot be %s", p.name, e)
	}

	x, err := c.compile(e)
	if err == nil && p.class == timeClass {
		err = CheckQuotedDate(e)
	}
	if err != nil {
		return nil, err
	}
	given := x.Column.Type
	if p.class.coerceTo.Type != col.TypeNull {
		if x, err = c.coerceOperand(e, x, p.class.coerceTo); err != nil {
			return nil, err
		}
	}

	if !p.class.accepts(x.Column.Type) {
		return nil, invalid(bound.source, errcode.ArgumentType, "%s is a %s; expected %s", sql.Brief(e), given, p.requirement())
	}
	if code := p.check(x); code != 0 {
		return nil, invalid(bound.source, code, "%s must be %s", p.name, p.requirement())
	}

	if x.Column.Type != given { // adding zero coerces to a number in the same way
		e = &sql.Binary{Op: sql.OpAdd, X: e, Y: &sql.Literal{Value: integer(0)}}
	}
	bound.input = cmp.Or(bound.input, e)
	if p.class == timeClass && isText(x.Column.Type) {
		return c.readTimes(e, timestampType, []*Expr{x}, firstText)
	}
	return x, nil
}

// duration compiles an argument of durationClass. NULL is the same as omitting it.
func (c *call) duration(p param, e sql.Expr) (*Expr, error) {
	if l, ok := e.(*sql.Literal); ok && l.Value.IsNull() && p.isOptional {
		return c.null(bigintType), nil
	}
	d, _ := e.(sql.Duration)
	ticks, ok := d.Ticks(c.Precision)
	if !ok || ticks < 1 {
		return nil, c.invalidValue("%s must be %s, and at least 1 %s", p.name, p.requirement(), c.Precision)
	}
	return c.literal(integer(ticks)), nil
}

// option returns the integer constant that is argument i, or fallback if it is omitted or NULL.
func (c *call) option(i int, fallback int64) int64 {
	if i >= len(c.args) || c.args[i].isNull() {
		return fallback
	}
	return c.args[i].value.Int
}

// apply implements the call by f, for the rows in which no argument is NULL.
func (c *call) apply(column col.Column, f valueFunc) (*Expr, error) {
	return c.strict(column, c.args, f), nil
}

// returns implements a function with a fixed result type.
func returns(column col.Column, f valueFunc) scalarFunc {
	return func(c *call) (*Expr, error) { return c.apply(column, f) }
}

// keepsType implements a function whose result has the type of its first argument.
func keepsType(f valueFunc) scalarFunc {
	return func(c *call) (*Expr, error) { return c.apply(c.args[0].Column, f) }
}

// always implements a function with a constant result.
func always(v col.Value) scalarFunc { return func(c *call) (*Expr, error) { return c.literal(v), nil } }

func compileUser(c *call) (*Expr, error) { return c.literal(text(c.User)), nil }

func compileDatabase(c *call) (*Expr, error) {
	if c.Database == "" {
		return c.null(varcharType(sql.MaxDatabaseName)), nil
	}
	return c.constant(text(c.Database), varcharType(sql.MaxDatabaseName)), nil
}

func (c *call) invalidValue(format string, args ...any) error {
	return invalid(c.source, errcode.ArgumentValue, format, args...)
}

func (c *call) duplicateTime(ts int64) error {
	return invalid(c.source, errcode.DuplicateTime, "two rows have the time %s; add PARTITION BY tbname",
		c.localTime(ts).Format(time.RFC3339Nano))
}

// noFunctionError returns the error for an unsupported or unknown function.
func noFunctionError(e *sql.Call) error {
	if slices.Contains(unsupportedFunctions, e.Name) {
		return errorAt(e, errcode.NotSupported, sql.Unsupported("function "+e.Name+"()").Error())
	}
	return errorAt(e, errcode.NoFunction,
		"Function does not exist: "+e.Name+"()"+sql.Suggest(e.Name, slices.Sorted(maps.Keys(functionsByName))))
}
