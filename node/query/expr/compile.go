package expr

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file walks a syntax tree and dispatches each node to its operator or function.

// Env holds the settings of one statement.
type Env struct {
	Time      sql.TimeContext
	Precision col.Precision
	User      string // result of CURRENT_USER()
	Database  string // result of DATABASE(); empty means NULL
	// Cancelled, if set, reports whether the query was cancelled. It may first let other queries run.
	Cancelled func() bool
	// Memory allocates the plan, its expressions and their buffers.
	Memory *alloc.Allocator
	// StrictText makes it an error to use a text that is not constant as a number or a time, a
	// duration as a number, the result of inexact arithmetic as an integer, or a 64-bit integer as a DOUBLE.
	StrictText bool

	InStream    bool // the statement computes the results of a stream; see Aggregate.HoldsResult
	InFragment  bool // the statement is a coordinator's request to a leader
	HasOldHosts bool // a leader may be below feature level 8, and lack CounterState
}

func (env *Env) isCancelled() bool { return env.Cancelled != nil && env.Cancelled() }

var errCancelled = errors.New("query cancelled")

// Err returns an error if the query was cancelled, and otherwise nil.
func (env *Env) Err() error {
	if env.isCancelled() {
		return errCancelled
	}
	return nil
}

// Scope maps expressions to the columns of a Batch. It is offered every node except literals and
// durations, from the top down. A negative index means that the node is not a column, and must be
// computed. A nil Scope has no columns.
type Scope func(e sql.Expr) (index int, column col.Column, err error)

// Compile compiles e in time linear in its length, and folds constants.
func (env *Env) Compile(e sql.Expr, s Scope) (*Expr, error) {
	return (&compiler{Env: env, scope: s}).compile(e)
}

// CompileCondition is like Compile, but converts the result to BOOL. A nonzero number is true.
func (env *Env) CompileCondition(e sql.Expr, s Scope) (*Expr, error) {
	x, err := env.Compile(e, s)
	if err != nil {
		return nil, err
	}
	return env.condition(x), nil
}

// compiler holds the state of one compilation.
type compiler struct {
	*Env
	scope   Scope
	regexps int        // regular expressions compiled so far
	reads   dependency // of the part of the current subexpression that has been compiled
}

func (c *compiler) compile(e sql.Expr) (*Expr, error) {
	switch e := e.(type) {
	case *sql.Literal:
		return c.literal(e.Value), nil
	case sql.Duration:
		return c.durationAsNumber(e)
	}
	if err := c.Err(); err != nil {
		return nil, err
	}

	if c.scope != nil {
		index, column, err := c.scope(e)
		if err != nil {
			return nil, err
		}
		if index >= 0 {
			c.reads = c.reads.with(dependencyOn(index, column))
			return c.input(index, column), nil
		}
	}

	// Reset c.reads, so that it records only the inputs of e. That shows whether e depends on just one text column.
	c.Memory.Charge(frameBytes)
	before := c.reads
	c.reads = onNothing
	x, err := c.compileOperator(e)
	if index, ok := c.reads.textColumn(); ok && err == nil {
		x = c.perCode(x, index)
	}
	c.reads = c.reads.with(before)
	return x, err
}

func (c *compiler) compileAll(list ...sql.Expr) (compiled []*Expr, err error) {
	compiled = make([]*Expr, len(list))
	for i, e := range list {
		if compiled[i], err = c.compile(e); err != nil {
			return nil, err
		}
	}
	return compiled, nil
}

func (c *compiler) compileOperator(e sql.Expr) (*Expr, error) {
	switch e := e.(type) {
	case *sql.Ref:
		return nil, errorAt(e, errcode.ColumnName, "Invalid column name: "+sql.Brief(e))
	case *sql.Call:
		bound, err := c.bind(e, KindScalar)
		if err != nil {
			return nil, err
		}
		if e.Name == "rand" {
			c.reads = onRow
		}
		return bound.function.scalar(bound)
	case *sql.Unary:
		return c.compileShared(e.X, func(x *Expr) (*Expr, error) {
			if e.Op == sql.OpNot {
				return c.not(x), nil
			}
			return c.arithmetic(e, sql.OpSub, c.literal(double(0)), x)
		})
	case *sql.Binary:
		return c.compileBinary(e)
	case *sql.Between:
		return c.compileShared(e.X, func(x *Expr) (*Expr, error) { return c.compileBetween(e, x) })
	case *sql.In:
		return c.compileShared(e.X, func(x *Expr) (*Expr, error) { return c.compileIn(e, x) })
	case *sql.IsNull:
		return c.compileShared(e.X, func(x *Expr) (*Expr, error) { return c.testNull(x, !e.Not), nil })
	case *sql.Case:
		if e.Operand == nil {
			return c.compileCase(e, nil)
		}
		return c.compileShared(e.Operand, func(x *Expr) (*Expr, error) { return c.compileCase(e, x) })
	}
	return nil, sql.Unsupported("expression " + sql.Brief(e))
}

// compileShared compiles an operand and passes it to build, which may use it many times.
func (c *compiler) compileShared(operand sql.Expr, build func(*Expr) (*Expr, error)) (*Expr, error) {
	x, err := c.compile(operand)
	if err != nil {
		return nil, err
	}
	return c.share(x, build)
}

func (c *compiler) compileBinary(e *sql.Binary) (*Expr, error) {
	if d, ok := e.Y.(sql.Duration); ok && (e.Op == sql.OpAdd || e.Op == sql.OpSub) {
		return c.compileShift(e, e.X, d)
	}
	if d, ok := e.X.(sql.Duration); ok && e.Op == sql.OpAdd {
		return c.compileShift(e, e.Y, d)
	}
	args, err := c.compileAll(e.X, e.Y)
	if err != nil {
		return nil, err
	}
	x, y := args[0], args[1]
	switch e.Op {
	case sql.OpKey, sql.OpContains:
		return c.jsonKey(e, x, y)
	case sql.OpAnd, sql.OpOr:
		return c.logical(e.Op, x, y), nil
	case sql.OpEq, sql.OpNe, sql.OpLt, sql.OpLe, sql.OpGt, sql.OpGe:
		return c.comparison(e.Op, e.X, x, e.Y, y)
	case sql.OpLike, sql.OpNotLike, sql.OpMatch, sql.OpNotMatch:
		return c.compilePattern(e, x, y)
	}
	return c.arithmetic(e, e.Op, x, y)
}

// compileComparison compiles "x op right", where x was compiled from left.
func (c *compiler) compileComparison(op sql.Op, left sql.Expr, x *Expr, right sql.Expr) (*Expr, error) {
	y, err := c.compile(right)
	if err != nil {
		return nil, err
	}
	return c.comparison(op, left, x, right, y)
}

// compileBetween compiles x [NOT] BETWEEN Low AND High as two comparisons.
func (c *compiler) compileBetween(e *sql.Between, x *Expr) (*Expr, error) {
	lowOp, join, highOp := sql.OpGe, sql.OpAnd, sql.OpLe
	if e.Not {
		lowOp, join, highOp = sql.OpLt, sql.OpOr, sql.OpGt
	}
	low, err := c.compileComparison(lowOp, e.X, x, e.Low)
	if err != nil {
		return nil, err
	}
	high, err := c.compileComparison(highOp, e.X, x, e.High)
	if err != nil {
		return nil, err
	}
	return c.logical(join, low, high), nil
}

// compileCase compiles CASE. operand is nil for a searched CASE.
func (c *compiler) compileCase(e *sql.Case, operand *Expr) (*Expr, error) {
	var conditions, results []*Expr
	for _, when := range e.Whens {
		pair, err := c.compileAll(when.Cond, when.Result)
		if err == nil && operand != nil {
			pair[0], err = c.comparison(sql.OpEq, e.Operand, operand, when.Cond, pair[0])
		}
		if err != nil {
			return nil, err
		}
		conditions, results = append(conditions, pair[0]), append(results, pair[1])
	}
	otherwise, err := c.compile(cmp.Or[sql.Expr](e.Else, &sql.Literal{}))
	if err != nil {
		return nil, err
	}
	return c.choose(e, conditions, append(results, otherwise))
}

// errorAt returns an error at the position of the first name in e.
func errorAt(e sql.Expr, code sql.Code, message string) error {
	err := &sql.Error{Code: code, Text: message}
	sql.Walk(e, func(e sql.Expr) bool {
		switch e := e.(type) {
		case *sql.Ref:
			err.Pos = cmp.Or(err.Pos, e.Pos)
		case *sql.Call:
			err.Pos = cmp.Or(err.Pos, e.Pos)
		}
		return err.Pos == 0
	})
	return err
}

// errorTitles holds the words with which the message for a code starts.
var errorTitles = map[sql.Code]string{
	errcode.ValueType:     "Invalid value type",
	errcode.Operand:       "Invalid operation",
	errcode.ArgumentCount: "Invalid number of parameters",
	errcode.ArgumentType:  "Invalid parameter data type",
	errcode.ArgumentValue: "Invalid parameter value",
	errcode.ArgumentRange: "Invalid parameter range",
	errcode.DuplicateTime: "Duplicate timestamps not allowed",
}

// invalid returns an error that quotes e and gives a reason.
func invalid(e sql.Expr, code sql.Code, format string, args ...any) error {
	return errorAt(e, code, errorTitles[code]+": "+sql.Brief(e)+": "+fmt.Sprintf(format, args...))
}
