package col

import (
	"encoding/json"
	"math"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file holds the rules for valid columns and values. The parser applies them to
// statements, and the storage layer to data that arrives in any other form, such as a restore.

// The largest lengths of the variable-length types.
const (
	MaxJSONBytes    = 16 << 10
	MaxVarcharBytes = 65517 // the space that a row has for a single data column
	MaxNCharChars   = MaxVarcharBytes / 4
	maxBlobBytes    = 4 << 20
)

// ErrDecimal is the error for any use of the type DECIMAL.
var ErrDecimal = errcode.Errorf(errcode.NotSupported,
	"the type DECIMAL is not supported in this version: use DOUBLE, or BIGINT in the smallest unit for exact values")

// LengthRange returns the range of Column.Length for a type. A fixed width may be omitted.
func (t Type) LengthRange() (minLength, maxLength int) {
	switch t {
	case TypeVarchar, TypeVarBinary, TypeGeometry:
		return 1, MaxVarcharBytes
	case TypeNChar:
		return 1, MaxNCharChars
	case TypeJSON:
		return MaxJSONBytes, MaxJSONBytes
	case TypeBlob:
		return maxBlobBytes, maxBlobBytes
	}
	return 0, t.Width()
}

// CheckType returns an error if c has a type that cannot be stored, or a length that
// CREATE TABLE cannot declare.
func (c Column) CheckType() error {
	if c.Type == TypeDecimal {
		return ErrDecimal
	}
	if !c.Type.Valid() || c.Type.Storage() == StoreNone {
		return errcode.Errorf(errcode.NotSupported, "columns of type %s are not supported in this version", c.Type)
	}
	if minLength, maxLength := c.Type.LengthRange(); c.Length < minLength || c.Length > maxLength || c.Scale != 0 {
		return errcode.Errorf(errcode.OutOfRange, "Value out of range: %s with length %d and scale %d", c.Type, c.Length, c.Scale)
	}
	return nil
}

// HoldsInt reports whether n is in the range of t, which must be a StoreInts type.
func (t Type) HoldsInt(n int64) bool {
	return t == TypeUBigInt || n >= types[t].min && n <= types[t].max
}

// HoldsFloat reports whether x is finite and exactly representable in t, which must be a
// StoreFloats type.
func (t Type) HoldsFloat(x float64) bool {
	return math.Abs(x) <= math.MaxFloat64 && (t != TypeFloat || float64(float32(x)) == x)
}

// CheckText returns an error if INSERT cannot store text in c, a column of StoreBytes.
func (c *Column) CheckText(text []byte) error {
	length := len(text)
	switch c.Type {
	case TypeVarchar, TypeVarBinary, TypeGeometry:
	case TypeNChar:
		if !utf8.Valid(text) {
			return errcode.Errorf(errcode.ValueType, "Invalid value type: not valid UTF-8 for %s", c.Declaration())
		}
		if length > c.Length {
			length = utf8.RuneCount(text)
		}
	case TypeJSON:
		if !json.Valid(text) || !utf8.Valid(text) {
			return errcode.Errorf(errcode.ValueType, "Invalid value type: not valid JSON in UTF-8")
		}
	default:
		return errcode.Errorf(errcode.NotSupported, "values of type %s are not supported in this version", c.Type)
	}
	if length > c.Length {
		return errcode.Errorf(errcode.ValueTooLong, "Value too long for column/tag: %s: %d, at most %d", c.Name, length, c.Length)
	}
	return nil
}

// CheckValue returns an error if INSERT cannot store v in c. v must be NULL or have the type of c.
func (c *Column) CheckValue(v Value) error {
	switch s := v.Type.Storage(); {
	case s == StoreBytes:
		return c.CheckText([]byte(v.Text))
	case s == StoreInts && !c.Type.HoldsInt(v.Int):
		return errcode.Errorf(errcode.OutOfRange, "Value out of range: %d does not fit into %s", v.Int, c.Declaration())
	case s == StoreFloats && !c.Type.HoldsFloat(v.Float):
		return errcode.Errorf(errcode.OutOfRange, "Value out of range: %v does not fit into %s", v.Float, c.Declaration())
	}
	return nil
}

// CheckValues applies CheckValue to rows [from, to) of v. It returns the first invalid row and its
// error.
func (c *Column) CheckValues(v *Values, from, to int) (row int, err error) {
	switch t := c.Type; {
	case t.Storage() == StoreBytes:
		for row := from; row < to; row++ {
			if v.Nulls.Get(row) {
				continue
			}
			if err := c.CheckText(v.Bytes(row)); err != nil {
				return row, err
			}
		}
	case t.Storage() == StoreFloats:
		for i, x := range v.Floats[from:to] {
			if !t.HoldsFloat(x) && !v.Nulls.Get(from+i) {
				return from + i, c.CheckValue(v.Value(from + i))
			}
		}
	case t.Width() < 8:
		for i, n := range v.Ints[from:to] {
			if !t.HoldsInt(n) && !v.Nulls.Get(from+i) {
				return from + i, c.CheckValue(v.Value(from + i))
			}
		}
	}
	return 0, nil
}
