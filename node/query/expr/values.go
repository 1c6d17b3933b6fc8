package expr

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file has the helpers for values and columns that this package and the executor share.

// The result types.
var (
	boolType      = fixedType(sql.TypeBool)
	bigintType    = fixedType(sql.TypeBigInt)
	doubleType    = fixedType(sql.TypeDouble)
	timestampType = fixedType(sql.TypeTimestamp)
)

func fixedType(t sql.Type) sql.Column   { return sql.Column{Type: t, Length: t.Width()} }
func varcharType(length int) sql.Column { return sql.Column{Type: sql.TypeVarchar, Length: length} }

func text(s string) sql.Value      { return sql.Value{Type: sql.TypeVarchar, Text: s} }
func integer(n int64) sql.Value    { return sql.Value{Type: sql.TypeBigInt, Int: n} }
func double(f float64) sql.Value   { return sql.Value{Type: sql.TypeDouble, Float: f} }
func timestamp(ts int64) sql.Value { return sql.Value{Type: sql.TypeTimestamp, Int: ts} }

// finite returns f as a DOUBLE, or NULL if f is infinite or NaN.
func finite(f float64) sql.Value {
	if !isFinite(f) {
		return sql.Value{}
	}
	return double(f)
}

func scalarValue(t sql.Type, s block.Scalar) sql.Value {
	return sql.Value{Type: t, Int: s.Int, Float: s.Float, Text: s.Text}
}

func isFinite(f float64) bool    { return math.Abs(f) <= math.MaxFloat64 }
func isBytes(t sql.Type) bool    { return t.Storage() == sql.StoreBytes }
func isFloat(t sql.Type) bool    { return t.Storage() == sql.StoreFloats }
func isText(t sql.Type) bool     { return t == sql.TypeVarchar || t == sql.TypeNChar }
func isUnsigned(t sql.Type) bool { return t >= sql.TypeUTinyInt && t <= sql.TypeUBigInt }

// number is the element type of a column with a fixed-size type.
type number interface{ int64 | float64 }

// numbers returns the slice of v that holds elements of type T.
func numbers[T number](v *sql.Values) *[]T {
	if ints, ok := any(&v.Ints).(*[]T); ok {
		return ints
	}
	return any(&v.Floats).(*[]T)
}

// Number converts v to a float64. It returns false for NULL and text.
func Number(v sql.Value) (float64, bool) { return asFloat(v), !v.IsNull() && !isBytes(v.Type) }

// asFloat converts a number to a float64.
func asFloat(v sql.Value) float64 {
	switch v.Type {
	case sql.TypeFloat, sql.TypeDouble:
		return v.Float
	case sql.TypeUBigInt:
		return float64(uint64(v.Int))
	}
	return float64(v.Int)
}

// floatAt returns a value of a column of numbers as a float64.
func floatAt(v *sql.Values, row int) float64 {
	switch v.Type {
	case sql.TypeFloat, sql.TypeDouble:
		return v.Floats[row]
	case sql.TypeUBigInt:
		return float64(uint64(v.Ints[row]))
	}
	return float64(v.Ints[row])
}

// copyAsFloats fills dst with floatAt of the rows of v that begin at from.
func copyAsFloats(dst []float64, v *sql.Values, from int) {
	switch v.Type {
	case sql.TypeFloat, sql.TypeDouble:
		copy(dst, v.Floats[from:])
	case sql.TypeUBigInt:
		for i, n := range v.Ints[from:][:len(dst)] {
			dst[i] = float64(uint64(n))
		}
	default:
		for i, n := range v.Ints[from:][:len(dst)] {
			dst[i] = float64(n)
		}
	}
}

// asCount converts a number to a count or a position. It saturates far beyond the length of any text.
func asCount(v sql.Value) int {
	const limit = 1 << 29
	return int(truncate(max(-limit, min(asFloat(v), limit))).low)
}

// maxJSONBytes is the limit of a JSON tag, which has no declared length.
const maxJSONBytes = 16 << 10

// Width returns the most bytes that a value of a column takes in a batch.
func Width(c sql.Column) int { return 8 + textBytes(c) }

// textBytes returns the most bytes of text in a value of a column.
func textBytes(c sql.Column) int {
	switch {
	case !isBytes(c.Type):
		return 0
	case c.Type == sql.TypeJSON:
		return maxJSONBytes
	case c.Type == sql.TypeNChar:
		return utf8.UTFMax * c.Length
	}
	return c.Length
}

// Gather appends the given rows of src to dst, which has the same storage class.
func Gather[Row int32 | uint8](dst, src *sql.Values, rows []Row) {
	if len(src.Nulls) > 0 {
		at := dst.Len()
		for i, row := range rows {
			if src.Nulls.Get(int(row)) {
				dst.SetNull(at + i)
			}
		}
	}
	switch src.Type.Storage() {
	case sql.StoreInts:
		gather(alloc.Extend(dst.Memory, &dst.Ints, len(rows)), src.Ints, rows)
	case sql.StoreFloats:
		gather(alloc.Extend(dst.Memory, &dst.Floats, len(rows)), src.Floats, rows)
	case sql.StoreBytes:
		gatherTexts(dst, src, rows)
	default:
		dst.AppendNulls(len(rows))
	}
}

func gather[T any, Row int32 | uint8](dst, src []T, rows []Row) {
	for i, row := range rows {
		dst[i] = src[row]
	}
}

func gatherTexts[Row int32 | uint8](dst, src *sql.Values, rows []Row) {
	if len(dst.Ends) == 0 && src.HasCodes() {
		gather(alloc.Extend(dst.Memory, &dst.Codes, len(rows)), src.Codes, rows)
	}
	for from, to := 0, 0; from < len(rows); from = to {
		for to < len(rows) && rows[to] == rows[from] {
			to++
		}
		if text := src.Bytes(int(rows[from])); to-from == 1 {
			dst.AppendBytes(text)
		} else {
			dst.AppendCopies(text, to-from)
		}
	}
}

// Repeat appends n copies of v, which is NULL or has the storage class of dst.
func Repeat(dst *sql.Values, v sql.Value, n int) {
	switch v.Type.Storage() {
	case sql.StoreInts:
		fill(alloc.Extend(dst.Memory, &dst.Ints, n), v.Int)
	case sql.StoreFloats:
		fill(alloc.Extend(dst.Memory, &dst.Floats, n), v.Float)
	case sql.StoreBytes:
		if len(dst.Ends) == 0 {
			clear(alloc.Extend(dst.Memory, &dst.Codes, n))
		}
		dst.AppendCopies([]byte(v.Text), n)
	default:
		dst.AppendNulls(n)
	}
}

func fill[T any](dst []T, v T) {
	for i := range dst {
		dst[i] = v
	}
}

// Keep stores v in *dst, and charges its text in place of the one that it replaces.
func Keep(m *alloc.Allocator, dst *sql.Value, v sql.Value) {
	if len(v.Text) != len(dst.Text) {
		m.Charge(int64(len(v.Text)))
		m.Free(int64(len(dst.Text)))
	}
	*dst = v
}

// comparisonsPerCancelCheck is about 0.1 ms of sorting.
const comparisonsPerCancelCheck = 4096

// Sort is like slices.SortFunc, but returns early, with an arbitrary order, if cancelled returns true.
func Sort[T any](list []T, cancelled func() bool, compare func(a, b T) int) {
	if len(list) <= comparisonsPerCancelCheck/16 {
		slices.SortFunc(list, compare)
		return
	}
	comparisons, stopped := 0, false
	slices.SortFunc(list, func(a, b T) int {
		comparisons++
		if comparisons%comparisonsPerCancelCheck == 0 {
			stopped = cancelled()
		}
		if stopped {
			return 0
		}
		return compare(a, b)
	})
}

// AppendKey appends a key for one value of v. The keys of a column sort bytewise like its values,
// with NULL first, and equal values have equal keys. No key is a prefix of another, so keys can be
// concatenated. dst must be nil or come from m.
func AppendKey(m *alloc.Allocator, dst []byte, v *sql.Values, row int) []byte {
	const fixedBytes = 18 // the key of a JSON number, which is the longest
	room := fixedBytes
	if row < len(v.Ends) {
		room += 2 * len(v.Bytes(row)) // each byte may be escaped
	}
	dst = alloc.Grow(m, dst, room)
	if v.Type == sql.TypeNull || v.Nulls.Get(row) {
		return append(dst, 0)
	}
	switch dst = append(dst, 1); {
	case v.Type == sql.TypeJSON:
		return appendJSONKey(dst, v.Bytes(row))
	case isBytes(v.Type):
		return appendTextKey(dst, v.Bytes(row))
	case isFloat(v.Type):
		return appendFloatKey(dst, v.Floats[row])
	case v.Type == sql.TypeUBigInt:
		return binary.BigEndian.AppendUint64(dst, uint64(v.Ints[row]))
	}
	return appendIntKey(dst, v.Ints[row])
}

func appendIntKey(dst []byte, n int64) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(n)^1<<63)
}

func appendFloatKey(dst []byte, f float64) []byte { return appendIntKey(dst, FloatKey(f)) }

// FloatKey returns an integer that sorts like f. NaN is the smallest, and -0 equals 0. It relies on
// IEEE 754: non-negative floats sort like their bit patterns.
func FloatKey(f float64) int64 {
	if math.IsNaN(f) {
		return math.MinInt64
	}
	pattern := int64(math.Float64bits(f))
	sign := pattern >> 63 // 0 or -1
	return (pattern&math.MaxInt64 ^ sign) - sign
}

// appendTextKey escapes each zero byte as 00 FF, and ends the text with 00 00.
func appendTextKey(dst, s []byte) []byte {
	for {
		i := bytes.IndexByte(s, 0)
		if i < 0 {
			return append(append(dst, s...), 0, 0)
		}
		dst, s = append(append(dst, s[:i]...), 0, 0xFF), s[i+1:]
	}
}

// appendJSONKey follows the order of compareJSON.
func appendJSONKey(dst, raw []byte) []byte {
	v := jsonScalar(string(raw))
	switch dst = append(dst, byte(jsonKind(v.Type))); v.Type {
	case sql.TypeNull:
		return appendTextKey(dst, raw)
	case sql.TypeVarchar:
		return appendTextKey(dst, []byte(v.Text))
	case sql.TypeDouble:
		return appendIntKey(appendFloatKey(dst, v.Float), 0)
	}
	rounded := asFloat(v) // the rounding error distinguishes large integers
	return appendIntKey(appendFloatKey(dst, rounded), v.Int-truncate(rounded).low)
}
