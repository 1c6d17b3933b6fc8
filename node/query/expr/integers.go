package expr

import (
	"math"
	"math/big"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file computes +, - and % of integers in 128 bits, which no statement has enough operators to
// overflow. The result is a DOUBLE, but its node also keeps the exact values for the next of these
// operators. So n + 1 - n is 1, however large n is.

// int128 is a signed integer in two's complement.
type int128 struct{ high, low int64 }

// signMask returns the upper 64 bits that a value of type t has if its top bit is set.
func signMask(t col.Type) int64 { return -bit(!isUnsigned(t)) }

func widen(n, signMask int64) int128 { return int128{n >> 63 & signMask, n} }

func (x int128) fitsInt64() bool { return x.high == x.low>>63 }

// fits reports whether x is a value of t, an integer type or TIMESTAMP.
func (x int128) fits(t col.Type) bool {
	if t == col.TypeUBigInt {
		return x.high == 0
	}
	return x.fitsInt64() && t.HoldsInt(x.low)
}

// truncate returns the integer part of f. If neither 64-bit type holds that, it returns some such integer.
func truncate(f float64) int128 {
	switch {
	case f >= -1<<63 && f < 1<<63:
		return widen(int64(f), -1)
	case f >= 0 && f < 1<<64:
		return widen(int64(uint64(f)), 0)
	}
	return int128{high: 1}
}

func (x int128) plus(y int128) int128 {
	low, carry := bits.Add64(uint64(x.low), uint64(y.low), 0)
	high, _ := bits.Add64(uint64(x.high), uint64(y.high), carry)
	return int128{int64(high), int64(low)}
}

func (x int128) minus(y int128) int128 {
	low, borrow := bits.Sub64(uint64(x.low), uint64(y.low), 0)
	high, _ := bits.Sub64(uint64(x.high), uint64(y.high), borrow)
	return int128{int64(high), int64(low)}
}

// timesSignOf returns -x if y is negative, and otherwise x.
func (x int128) timesSignOf(y int128) int128 {
	if y.high < 0 {
		return int128{}.minus(x)
	}
	return x
}

// remainder returns x % y, which has the sign of x. y must not be zero.
func (x int128) remainder(y int128) int128 {
	if x.fitsInt64() && y.fitsInt64() {
		return widen(x.low%y.low, -1)
	}
	a, b := x.timesSignOf(x), y.timesSignOf(y)
	if b.high == 0 {
		return int128{low: int64(bits.Rem64(uint64(a.high), uint64(a.low), uint64(b.low)))}.timesSignOf(x)
	}
	rest := new(big.Int).Rem(a.big(), b.big())
	high := new(big.Int).Rsh(rest, 64)
	low := rest.And(rest, new(big.Int).SetUint64(math.MaxUint64))
	return int128{high.Int64(), int64(low.Uint64())}.timesSignOf(x)
}

func (x int128) big() *big.Int {
	n := big.NewInt(x.high)
	return n.Add(n.Lsh(n, 64), new(big.Int).SetUint64(uint64(x.low)))
}

// float returns the nearest float64.
func (x int128) float() float64 {
	if x.fitsInt64() {
		return float64(x.low)
	}
	return x.largeFloat()
}

// largeFloat rounds the top 64 bits of x. Their last bit records whether any lower bit is set, so that
// only a true tie is rounded to even.
func (x int128) largeFloat() float64 {
	size := x.timesSignOf(x)
	high, low := uint64(size.high), uint64(size.low)
	shift := bits.Len64(high)
	top := high<<(64-shift) | low>>shift | uint64(bit(low<<(64-shift) != 0))
	return math.Copysign(math.Ldexp(float64(top), shift), float64(x.high))
}

// isWhole reports whether every value of x is an integer that loadIntegers can read. That includes a
// constant such as 1e9 or 60 * 60.
func (x *Expr) isWhole() bool {
	if x.unrounded != nil || x.Column.Type.Storage() == col.StoreInts {
		return true
	}
	f := x.value.Float
	return x.isConstant && isFloat(x.Column.Type) && f == math.Trunc(f) && math.Abs(f) < 1<<63
}

// hidesDigits reports whether x is a DOUBLE whose exact integers may differ from it.
func (x *Expr) hidesDigits() bool { return x.unrounded != nil && isLarge(double(x.bound())) }

// loadIntegers evaluates the number x, and fills dst with the exact integer part of each value. It returns the result of Eval.
func (x *Expr) loadIntegers(dst []int128, b *Batch) *col.Values {
	v := x.Eval(b)
	switch {
	case x.unrounded != nil && x.isConstant:
		for i := range dst {
			dst[i] = (*x.unrounded)[0]
		}
	case x.unrounded != nil:
		copy(dst, *x.unrounded)
	case isFloat(x.Column.Type):
		for i, f := range v.Floats {
			dst[i] = truncate(f)
		}
	default:
		mask := signMask(x.Column.Type)
		for i, n := range v.Ints {
			dst[i] = widen(n, mask)
		}
	}
	return v
}

// exactArithmetic returns "x op y" for +, - and % of whole operands.
func (env *Env) exactArithmetic(op sql.Op, x, y *Expr) *Expr {
	var values, others []int128
	result := env.node(doubleType, []*Expr{x, y}, func(out *col.Values, b *Batch) {
		values, others = values[:0], others[:0]
		left := x.loadIntegers(alloc.Extend(out.Memory, &values, b.Rows), b)
		right := y.loadIntegers(alloc.Extend(out.Memory, &others, b.Rows), b)
		dst := alloc.Extend(out.Memory, &out.Floats, b.Rows)
		for i, other := range others {
			switch {
			case op == sql.OpAdd:
				values[i] = values[i].plus(other)
			case op == sql.OpSub:
				values[i] = values[i].minus(other)
			case other == int128{}:
				values[i] = other
				out.SetNull(i)
			default:
				values[i] = values[i].remainder(other)
			}
			dst[i] = values[i].float()
		}
		copyNulls(out, left, right)
	})
	result.unrounded = &values
	result.rowBytes += 2 * int(alloc.Size[int128](2)) // as in bufferBytes
	return result
}
