package expr

import (
	"cmp"
	"math"
	"math/bits"
	"math/rand/v2"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements the arithmetic operators and the numeric functions. A result that is not a
// finite number is NULL.

// arithmetic returns "x op y". As TDengine clients expect, the result is a DOUBLE, except that & and
// | give a BIGINT, and a timestamp plus or minus an integer gives a TIMESTAMP. See integers.go for +, - and %.
func (env *Env) arithmetic(e sql.Expr, op sql.Op, x, y *Expr) (*Expr, error) {
	x, errX := env.numericOperand(e, x)
	y, errY := env.numericOperand(e, y)
	if err := cmp.Or(errX, errY); err != nil {
		return nil, err
	}
	a, b := x.Column.Type, y.Column.Type
	switch {
	case op == sql.OpBitAnd || op == sql.OpBitOr:
		return env.intArithmetic(bigintType, op, x, y), nil
	case op == sql.OpSub && a == col.TypeTimestamp && b == a:
		difference := env.intArithmetic(bigintType, op, x, y)
		return env.exactArithmetic(sql.OpAdd, difference, env.literal(integer(0))), env.checkExact(e, difference)
	case (op == sql.OpAdd || op == sql.OpSub) && (a == col.TypeTimestamp && b.Integer() || a.Integer() && b == col.TypeTimestamp):
		return env.intArithmetic(timestampType, op, x, y), checkSubtractedDate(e)
	}

	var result *Expr
	if op != sql.OpMul && op != sql.OpDiv && x.isWhole() && y.isWhole() {
		result = env.exactArithmetic(op, x, y)
	} else {
		result = env.binaryFloats(x, y, floatOperators[op])
	}
	return result, env.boundResult(e, result, operatorBound(op, x, y), x, y)
}

// numericOperand converts x, an operand of e, to a number.
func (env *Env) numericOperand(e sql.Expr, x *Expr) (*Expr, error) {
	x, err := env.coerceOperand(e, x, doubleType)
	if err != nil {
		return nil, err
	}
	x, err = env.convertOperand(e, x, col.TypeDouble)
	if err == nil && isBytes(x.Column.Type) {
		x = env.cast(x, doubleType)
	}
	return x, err
}

var floatOperators = map[sql.Op]func(dst, x, y []float64){
	sql.OpAdd: func(dst, x, y []float64) {
		x, y = x[:len(dst)], y[:len(dst)]
		for i := range dst {
			dst[i] = x[i] + y[i]
		}
	},
	sql.OpSub: func(dst, x, y []float64) {
		x, y = x[:len(dst)], y[:len(dst)]
		for i := range dst {
			dst[i] = x[i] - y[i]
		}
	},
	sql.OpMul: func(dst, x, y []float64) {
		x, y = x[:len(dst)], y[:len(dst)]
		for i := range dst {
			dst[i] = x[i] * y[i]
		}
	},
	sql.OpDiv: func(dst, x, y []float64) {
		x, y = x[:len(dst)], y[:len(dst)]
		for i := range dst {
			dst[i] = x[i] / y[i]
		}
	},
	sql.OpMod: pairwise(modulo),
}

func pairwise(f func(x, y float64) float64) func(dst, x, y []float64) {
	return func(dst, x, y []float64) {
		for i := range dst {
			dst[i] = f(x[i], y[i])
		}
	}
}

// modulo is math.Mod with a fast path for integers.
func modulo(x, y float64) float64 {
	if a, b := int64(x), int64(y); b != 0 && float64(a) == x && float64(b) == y && x < 1<<63 {
		return float64(a % b)
	}
	return math.Mod(x, y)
}

func (env *Env) binaryFloats(x, y *Expr, loop func(dst, x, y []float64)) *Expr {
	x, y = env.floats(x), env.floats(y)
	return env.node(doubleType, []*Expr{x, y}, func(out *col.Values, b *Batch) {
		left, right := x.Eval(b), y.Eval(b)
		loop(alloc.Extend(out.Memory, &out.Floats, b.Rows), left.Floats, right.Floats)
		finishFloats(out, left, right)
	})
}

// A floatLoop sets dst to a function of each x, plus zero. The addition turns -0 into 0.
type floatLoop func(dst, x []float64)

func eachFloat(f func(float64) float64) floatLoop {
	return func(dst, x []float64) {
		for i, v := range x[:len(dst)] {
			dst[i] = f(v) + 0
		}
	}
}

// floatLoops has the functions that are single instructions, and would otherwise cost a call for each value.
var floatLoops = map[string]floatLoop{
	"abs": func(dst, x []float64) {
		for i, v := range x[:len(dst)] {
			dst[i] = math.Abs(v)
		}
	},
	"floor": func(dst, x []float64) {
		for i, v := range x[:len(dst)] {
			dst[i] = math.Floor(v) + 0
		}
	},
	"ceil": func(dst, x []float64) {
		for i, v := range x[:len(dst)] {
			dst[i] = math.Ceil(v) + 0
		}
	},
}

func (c *call) unaryFloats(column col.Column, x *Expr, f func(float64) float64) *Expr {
	x, loop := c.floats(x), floatLoops[c.function.Name]
	if loop == nil {
		loop = eachFloat(f)
	}
	return c.node(column, []*Expr{x}, func(out *col.Values, b *Batch) {
		v := x.Eval(b)
		loop(alloc.Extend(out.Memory, &out.Floats, b.Rows), v.Floats)
		finishFloats(out, v)
	})
}

// finishFloats sets a result to NULL if it is not finite or if an argument is NULL.
func finishFloats(out *col.Values, args ...*col.Values) {
	rest := out.Floats
	for len(rest) >= 8 && isFinite((rest[0]+rest[1])+(rest[2]+rest[3])+((rest[4]+rest[5])+(rest[6]+rest[7]))) {
		rest = rest[8:] // a finite sum has only finite terms
	}
	for i, f := range rest {
		if !isFinite(f) {
			setNull(out, len(out.Floats)-len(rest)+i)
		}
	}
	copyNulls(out, args...)
}

// intArithmetic returns "x op y" for +, -, & and | on 64-bit integers. An overflow is NULL.
func (env *Env) intArithmetic(column col.Column, op sql.Op, x, y *Expr) *Expr {
	args := []*Expr{x, y}
	for i, arg := range args {
		if isFloat(arg.Column.Type) {
			args[i] = env.cast(arg, bigintType)
		}
	}
	return env.node(column, args, func(out *col.Values, b *Batch) {
		left, right := args[0].Eval(b), args[1].Eval(b)
		for i := range alloc.Extend(out.Memory, &out.Ints, b.Rows) {
			var ok bool
			out.Ints[i], ok = intOperator(op, left.Ints[i], right.Ints[i])
			if !ok {
				setNull(out, i)
			}
		}
		copyNulls(out, left, right)
	})
}

func intOperator(op sql.Op, a, b int64) (result int64, ok bool) {
	switch op {
	case sql.OpAdd:
		return a + b, (a+b > a) == (b > 0)
	case sql.OpSub:
		return a - b, (a-b < a) == (b > 0)
	case sql.OpBitAnd:
		return a & b, true
	}
	return a | b, true
}

// unaryMath implements a function of one number with a DOUBLE result.
func unaryMath(f func(float64) float64) scalarFunc {
	return func(c *call) (*Expr, error) {
		return c.unaryFloats(doubleType, c.args[0], f), c.checkExact(c.source, c.args...)
	}
}

// binaryMath implements a function of two numbers with a DOUBLE result.
func binaryMath(f func(x, y float64) float64) scalarFunc {
	return func(c *call) (*Expr, error) {
		return c.binaryFloats(c.args[0], c.args[1], pairwise(f)), c.checkExact(c.source, c.args...)
	}
}

// compileMod is exact for integers, like the operator %.
func compileMod(c *call) (*Expr, error) {
	x, y := c.args[0], c.args[1]
	if !x.isWhole() || !y.isWhole() {
		return binaryMath(modulo)(c)
	}
	return c.exactArithmetic(sql.OpMod, x, y), c.checkExact(c.source, x, y)
}

func compilePow(c *call) (*Expr, error) {
	x, y := c.args[0], c.args[1]
	result := c.binaryFloats(x, y, pairwise(math.Pow))
	return result, c.boundResult(c.source, result, math.Pow(x.bound(), y.bound()), x, y)
}

func degrees(x float64) float64 { return x * 180 / math.Pi }
func radians(x float64) float64 { return x / 180 * math.Pi }

func compileLog(c *call) (*Expr, error) {
	if len(c.args) == 1 {
		return unaryMath(math.Log)(c)
	}
	return binaryMath(func(x, base float64) float64 {
		if base == 0 {
			return math.NaN()
		}
		return math.Log(x) / math.Log(base)
	})(c)
}

// compileAbs yields NULL for the minimum of a signed type, whose absolute value does not fit.
func compileAbs(c *call) (*Expr, error) {
	x := c.args[0]
	if isUnsigned(x.Column.Type) {
		return x, nil
	}
	if isFloat(x.Column.Type) {
		return c.unaryFloats(x.Column, x, math.Abs), nil
	}
	minimum := int64(-1) << (8*x.Column.Type.Width() - 1)
	return c.node(x.Column, c.args, func(out *col.Values, b *Batch) {
		v, dst := x.Eval(b), alloc.Extend(out.Memory, &out.Ints, b.Rows)
		for i, n := range v.Ints {
			dst[i] = max(n, -n)
			if n == minimum {
				setNull(out, i)
			}
		}
		copyNulls(out, v)
	}), nil
}

func sign(v []col.Value) col.Value {
	return convertNumber(integer(int64(cmp.Compare(asFloat(v[0]), 0))), v[0].Type)
}

// rounding implements CEIL, FLOOR, ROUND and TRUNCATE, which keep the type of their argument.
func rounding(round func(float64) float64) scalarFunc {
	return func(c *call) (*Expr, error) {
		x := c.args[0]
		switch float := isFloat(x.Column.Type); {
		case len(c.args) == 1 && float:
			return c.unaryFloats(x.Column, x, round), nil
		case len(c.args) == 1:
			return x, nil
		case float && c.args[1].isConstant && !c.args[1].isNull():
			return c.roundFloats(x, c.args[1], round), nil
		case float:
			return c.apply(x.Column, func(v []col.Value) col.Value { return roundFloat(v[0], asCount(v[1]), round) })
		}
		return c.apply(x.Column, func(v []col.Value) col.Value { return roundInt(v[0], asCount(v[1]), round) })
	}
}

// roundFloats applies roundFloat with a constant number of digits.
func (env *Env) roundFloats(x, constant *Expr, round func(float64) float64) *Expr {
	digits := asCount(constant.value)
	return env.node(x.Column, []*Expr{x, constant}, func(out *col.Values, b *Batch) {
		v, dst := x.Eval(b), alloc.Extend(out.Memory, &out.Floats, b.Rows)
		for i, f := range v.Floats {
			result := roundFloat(col.Value{Type: v.Type, Float: f}, digits, round)
			dst[i] = result.Float
			if result.IsNull() {
				out.SetNull(i)
			}
		}
		copyNulls(out, v)
	})
}

func roundFloat(v col.Value, digits int, round func(float64) float64) col.Value {
	scale := math.Pow10(min(max(digits, -digits), 308))
	if digits < 0 {
		return Convert(nil, finite(round(v.Float/scale)*scale+0), fixedType(v.Type))
	}
	// Keep a value that has no further digits. 0.29 * 100 is slightly less than 29, and would be
	// truncated to 28.
	scaled := v.Float * scale
	if math.Abs(scaled) >= 1<<53 || convertNumber(double(math.Round(scaled)/scale), v.Type) == v {
		return v
	}
	return convertNumber(double(round(scaled)/scale+0), v.Type)
}

// roundInt rounds exactly. It returns NULL if the result does not fit the type of v.
func roundInt(v col.Value, digits int, round func(float64) float64) col.Value {
	if digits >= 0 {
		return v
	}
	if digits < -19 { // 10^20 exceeds 64 bits
		return col.Value{Type: v.Type}
	}
	signum := int64(cmp.Compare(asFloat(v), 0))
	size, unit := uint64(v.Int*signum), uint64(math.Pow10(-digits))
	firstDropped := size % unit / (unit / 10)
	overflow, size := bits.Mul64(size/unit+uint64(round(float64(firstDropped)/10)), unit)
	if overflow != 0 || size>>(8*v.Type.Width()-int(bit(!isUnsigned(v.Type)))) != 0 {
		return col.Value{}
	}
	return col.Value{Type: v.Type, Int: int64(size) * signum}
}

// compileRand returns a node without arguments, which is not folded.
func compileRand(c *call) (*Expr, error) {
	random := rand.New(rand.NewPCG(uint64(c.option(0, rand.Int64())), 0))
	return c.perValue(doubleType, nil, func([]col.Value) col.Value { return double(random.Float64()) }), nil
}
