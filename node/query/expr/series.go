package expr

import (
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements the functions whose result depends on a row and the rows before it.

// Series is a call of a series function, with its state in the current partition.
type Series struct {
	Column col.Column // the type of the result
	Arg    sql.Expr   // the input of Apply, which the caller evaluates

	call      *call
	step      stepFunc
	stepBytes int64 // what step has allocated
}

// stepFunc consumes the next row of a partition. keep is false if the function omits the row.
type stepFunc func(ts int64, v col.Value) (result col.Value, keep bool, err error)

// seriesFunc returns the result type of a call, and a stepFunc for a new partition.
type seriesFunc func(*call) (col.Column, stepFunc)

// BindSeries checks a call of a series function.
func (env *Env) BindSeries(e *sql.Call, s Scope) (*Series, error) {
	c, err := (&compiler{Env: env, scope: s}).bind(e, KindSeries)
	if err != nil {
		return nil, err
	}
	series := alloc.New(env.Memory, Series{Arg: c.input, call: c})
	series.Reset()
	return series, nil
}

// Reset starts a new partition.
func (s *Series) Reset() {
	m := s.call.Memory
	m.Free(s.stepBytes)
	before := m.Used()
	s.Column, s.step = s.call.function.series(s.call)
	s.stepBytes = m.Used() - before
}

// Omits describes the rows of a partition that the function does not yield: those with a NULL
// argument if nulls is set, and a number of leading rows among the others. ok is false if it may
// omit further rows.
func (s *Series) Omits() (leading int, nulls, ok bool) {
	switch c := s.call; c.function.Name {
	case "diff":
		return 1, c.option(1, 0) == 2, c.option(1, 0) != 3
	case "derivative":
		return 1, true, c.option(2, 0) == 0
	case "csum":
		return 0, true, true
	case "mavg":
		return int(c.option(1, 1)) - 1, true, true
	case "statecount", "stateduration":
		return 0, false, true
	}
	return 0, false, false
}

// Apply consumes the rows [from, to), in ascending time, and appends one value for each to dst. It
// sets keep[row] if the function yields that row, and never clears it.
func (s *Series) Apply(dst *col.Values, keep []bool, times []int64, arg *col.Values, from, to int) error {
	for i := from; i < to; i++ {
		result, yields, err := s.step(times[i], arg.Value(i))
		if err != nil {
			return err
		}
		appendIf(dst, yields, result)
		keep[i] = keep[i] || yields
	}
	return nil
}

// differences returns a step that calls f with each value, the previous value that is not NULL, and
// the time between them. It omits the rows without a result.
func (c *call) differences(skipNegative bool, f func(v, previous col.Value, duration int64) col.Value) stepFunc {
	var previous col.Value
	var previousTime int64
	return func(ts int64, v col.Value) (result col.Value, keep bool, err error) {
		switch {
		case v.IsNull():
			return v, false, nil
		case previous.IsNull():
		case ts == previousTime:
			err = c.duplicateTime(ts)
		case !skipNegative || Compare(v, previous) >= 0:
			result, keep = f(v, previous, ts-previousTime), true
		}
		previous, previousTime = v, ts
		return result, keep, err
	}
}

func startDiff(c *call) (col.Column, stepFunc) {
	column, option, started := bigintType, c.option(1, 0), false
	if isFloat(c.args[0].Column.Type) {
		column = doubleType
	}
	step := c.differences(option&1 != 0, func(v, previous col.Value, _ int64) col.Value {
		return col.Value{Type: column.Type, Int: v.Int - previous.Int, Float: v.Float - previous.Float}
	})
	if option&2 != 0 {
		return column, step
	}
	return column, func(ts int64, v col.Value) (result col.Value, keep bool, err error) {
		result, _, err = step(ts, v)
		keep, started = started, true
		return result, keep, err
	}
}

func startDerivative(c *call) (col.Column, stepFunc) {
	unit := float64(c.option(1, 1))
	return doubleType, c.differences(c.option(2, 0) == 1, func(v, previous col.Value, duration int64) col.Value {
		return finite(subtract(v, previous) * unit / float64(duration))
	})
}

func startCumulativeSum(c *call) (col.Column, stepFunc) {
	var ints int128
	var floats float64
	return sumType(c.args[0].Column.Type), func(_ int64, v col.Value) (col.Value, bool, error) {
		if !v.Type.Integer() {
			floats += v.Float
			return double(floats), !v.IsNull(), nil
		}
		ints = ints.plus(widen(v.Int, signMask(v.Type)))
		sum, err := c.narrow(ints)
		return sum, true, err
	}
}

// startMovingAverage never subtracts a value from a sum, because a huge value would leave its
// rounding error behind. It splits the values into chunks of k. A window is then a suffix of the
// previous chunk and a prefix of the current one.
func startMovingAverage(c *call) (col.Column, stepFunc) {
	k, seen, prefix := int(c.option(1, 1)), 0, 0.0
	ring := alloc.Make[float64](c.Memory, k+1) // the current chunk, then the suffix sums of the previous one, then 0
	return doubleType, func(_ int64, v col.Value) (col.Value, bool, error) {
		if v.IsNull() {
			return v, false, nil
		}
		i := seen % k
		seen++
		if i == 0 {
			prefix = 0
			for j := k - 1; j > 0; j-- {
				ring[j] += ring[j+1]
			}
		}
		ring[i] = asFloat(v)
		prefix += ring[i]
		return finite((prefix + ring[i+1]) / float64(k)), seen >= k, nil
	}
}

var stateOperators = map[string]sql.Op{"lt": sql.OpLt, "le": sql.OpLe, "eq": sql.OpEq, "ne": sql.OpNe, "ge": sql.OpGe, "gt": sql.OpGt}

// startState implements STATECOUNT and STATEDURATION.
func startState(c *call) (col.Column, stepFunc) {
	want, bound := comparisons[stateOperators[strings.ToLower(c.args[1].value.Text)]], c.args[2].value
	if converted, err := c.convertOperand(c.source.Args[2], c.args[2], c.args[0].Column.Type); err == nil {
		bound = converted.value // a fraction above 2^53 is an error, and is compared as a DOUBLE
	}
	counts, unit := c.function.Name == "statecount", c.option(3, 1)
	var count, since int64
	return bigintType, func(ts int64, v col.Value) (col.Value, bool, error) {
		switch {
		case v.IsNull():
			return v, true, nil
		case !want.has(Compare(v, bound)):
			count = 0
			return integer(-1), true, nil
		case count == 0:
			since = ts
		}
		count++
		if counts {
			return integer(count), true, nil
		}
		return integer((ts - since) / unit), true, nil
	}
}
