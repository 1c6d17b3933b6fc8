package expr

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"unicode/utf8"
	"unsafe"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file has the helpers for values and columns that this package and the executor share.

// The result types.
var (
	boolType      = fixedType(col.TypeBool)
	bigintType    = fixedType(col.TypeBigInt)
	doubleType    = fixedType(col.TypeDouble)
	timestampType = fixedType(col.TypeTimestamp)
)

func fixedType(t col.Type) col.Column   { return col.Column{Type: t, Length: t.Width()} }
func varcharType(length int) col.Column { return col.Column{Type: col.TypeVarchar, Length: length} }

func text(s string) col.Value      { return col.Value{Type: col.TypeVarchar, Text: s} }
func integer(n int64) col.Value    { return col.Value{Type: col.TypeBigInt, Int: n} }
func double(f float64) col.Value   { return col.Value{Type: col.TypeDouble, Float: f} }
func timestamp(ts int64) col.Value { return col.Value{Type: col.TypeTimestamp, Int: ts} }

// finite returns f as a DOUBLE, or NULL if f is infinite or NaN.
func finite(f float64) col.Value {
	if !isFinite(f) {
		return col.Value{}
	}
	return double(f)
}

func scalarValue(t col.Type, s block.Scalar) col.Value {
	return col.Value{Type: t, Int: s.Int, Float: s.Float, Text: s.Text}
}

func isFinite(f float64) bool    { return math.Abs(f) <= math.MaxFloat64 }
func isBytes(t col.Type) bool    { return t.Storage() == col.StoreBytes }
func isFloat(t col.Type) bool    { return t.Storage() == col.StoreFloats }
func isText(t col.Type) bool     { return t == col.TypeVarchar || t == col.TypeNChar }
func isUnsigned(t col.Type) bool { return t >= col.TypeUTinyInt && t <= col.TypeUBigInt }

// number is the element type of a column with a fixed-size type.
type number interface{ int64 | float64 }

// numbers returns the slice of v that holds elements of type T.
func numbers[T number](v *col.Values) *[]T {
	if ints, ok := any(&v.Ints).(*[]T); ok {
		return ints
	}
	return any(&v.Floats).(*[]T)
}

// Number converts v to a float64. It returns false for NULL and text.
func Number(v col.Value) (float64, bool) { return asFloat(v), !v.IsNull() && !isBytes(v.Type) }

// asFloat converts a number to a float64.
func asFloat(v col.Value) float64 {
	switch v.Type {
	case col.TypeFloat, col.TypeDouble:
		return v.Float
	case col.TypeUBigInt:
		return float64(uint64(v.Int))
	}
	return float64(v.Int)
}

// floatAt returns a value of a column of numbers as a float64.
func floatAt(v *col.Values, row int) float64 {
	switch v.Type {
	case col.TypeFloat, col.TypeDouble:
		return v.Floats[row]
	case col.TypeUBigInt:
		return float64(uint64(v.Ints[row]))
	}
	return float64(v.Ints[row])
}

// copyAsFloats fills dst with floatAt of the rows of v that begin at from.
func copyAsFloats(dst []float64, v *col.Values, from int) {
	switch v.Type {
	case col.TypeFloat, col.TypeDouble:
		copy(dst, v.Floats[from:])
	case col.TypeUBigInt:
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
func asCount(v col.Value) int {
	const limit = 1 << 29
	return int(truncate(max(-limit, min(asFloat(v), limit))).low)
}

// maxJSONBytes is the limit of a JSON tag, which has no declared length.
const maxJSONBytes = 16 << 10

// Width returns the most bytes that a value of a column takes in a batch.
func Width(c col.Column) int { return 8 + textBytes(c) }

// textBytes returns the most bytes of text in a value of a column.
func textBytes(c col.Column) int {
	switch {
	case !isBytes(c.Type):
		return 0
	case c.Type == col.TypeJSON:
		return maxJSONBytes
	case c.Type == col.TypeNChar:
		return utf8.UTFMax * c.Length
	}
	return c.Length
}

// Gather appends the given rows of src to dst, which has the same storage class.
func Gather[Row int32 | uint8](dst, src *col.Values, rows []Row) {
	if len(src.Nulls) > 0 {
		at := dst.Len()
		for i, row := range rows {
			if src.Nulls.Get(int(row)) {
				dst.SetNull(at + i)
			}
		}
	}
	switch src.Type.Storage() {
	case col.StoreInts:
		gather(alloc.Extend(dst.Memory, &dst.Ints, len(rows)), src.Ints, rows)
	case col.StoreFloats:
		gather(alloc.Extend(dst.Memory, &dst.Floats, len(rows)), src.Floats, rows)
	case col.StoreBytes:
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

func gatherTexts[Row int32 | uint8](dst, src *col.Values, rows []Row) {
	if codes := dst.UseDictionary(src, len(rows)); codes != nil {
		gather(codes, src.Codes(), rows)
		return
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
func Repeat(dst *col.Values, v col.Value, n int) {
	switch v.Type.Storage() {
	case col.StoreInts:
		fill(alloc.Extend(dst.Memory, &dst.Ints, n), v.Int)
	case col.StoreFloats:
		fill(alloc.Extend(dst.Memory, &dst.Floats, n), v.Float)
	case col.StoreBytes:
		dst.AppendCopies(unsafe.Slice(unsafe.StringData(v.Text), len(v.Text)), n)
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
func Keep(m *alloc.Allocator, dst *col.Value, v col.Value) {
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
func AppendKey(m *alloc.Allocator, dst []byte, v *col.Values, row int) []byte {
	const fixedBytes = 18 // the key of a JSON number, which is the longest
	room := fixedBytes
	if v.HasTexts() {
		room += 2 * len(v.Bytes(row)) // each byte may be escaped
	}
	dst = alloc.Grow(m, dst, room)
	if v.Type == col.TypeNull || v.Nulls.Get(row) {
		return append(dst, 0)
	}
	switch dst = append(dst, 1); {
	case v.Type == col.TypeJSON:
		return appendJSONKey(dst, v.Bytes(row))
	case isBytes(v.Type):
		return appendTextKey(dst, v.Bytes(row))
	case isFloat(v.Type):
		return appendFloatKey(dst, v.Floats[row])
	case v.Type == col.TypeUBigInt:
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
	case col.TypeNull:
		return appendTextKey(dst, raw)
	case col.TypeVarchar:
		return appendTextKey(dst, []byte(v.Text))
	case col.TypeDouble:
		return appendIntKey(appendFloatKey(dst, v.Float), 0)
	}
	rounded := asFloat(v) // the rounding error distinguishes large integers
	return appendIntKey(appendFloatKey(dst, rounded), v.Int-truncate(rounded).low)
}
