package col

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"math"
	"math/big"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file converts constants to the type of a column or tag. A fraction is rounded for an integer
// column. A value that is out of range or too long is an error; it is never clamped or truncated.
// Conditions read their constants by the same rules, through Comparand.

// A Constant is a constant from a statement, before its conversion to the type of a column.
type Constant struct {
	Value
	Written string // the source text; always set for numbers
}

// String returns v as an error quotes it.
func (v Constant) String() string {
	if v.Written != "" {
		return printable.Clip(v.Written)
	}
	return printable.Clip(v.SQL())
}

// SpellsNull reports whether v is the text 'null', which is NULL in a column that holds no texts.
func (v Constant) SpellsNull() bool {
	return v.Type == TypeVarchar && len(v.Text) == len("null") && strings.EqualFold(v.Text, "null")
}

// Convert converts v to the type of column c. It reads neither a time nor well-known text. It allocates
// only for errors and for text that must be converted.
func (v Constant) Convert(c *Column) (Value, error) {
	text := c.Type.Storage() == StoreBytes
	if v.IsNull() || !text && v.SpellsNull() {
		return Value{}, nil
	}

	switch {
	case c.Type == TypeTimestamp:
		return coerceTime(v)
	case v.Type == TypeTimestamp: // NOW and TODAY
		return Value{}, mismatch(v, c)
	case c.Type == TypeJSON:
		return coerceJSON(v, c)
	case text || c.Type.Storage() == StoreNone:
		return coerceText(v, c)
	}

	n, err := numeric(v, c)
	if err != nil {
		return Value{}, err
	}
	switch {
	case c.Type == TypeBool:
		return coerceBool(n, v, c)
	case c.Type.Integer():
		return coerceInt(n, v, c)
	}
	return coerceFloat(n, v, c)
}

// Comparand converts v for a comparison with numbers of type other. Unlike Convert, it accepts a
// constant that does not fit, so the result may have another type.
func (v Constant) Comparand(other Type) (Value, error) {
	c := &Column{Type: other}
	n, err := numeric(v, c)
	if err != nil {
		return Value{}, errcode.Errorf(errcode.ValueType, "Invalid value type: %s: not a number", v)
	}
	if other.Storage() == StoreInts && n.Type.Storage() == StoreFloats {
		return integerComparand(n, v)
	}

	// A FLOAT column holds values rounded to 32 bits, which a constant such as 0.1 equals only after the same
	// rounding.
	if other == TypeFloat {
		if rounded, err := coerceFloat(n, v, c); err == nil {
			return rounded, nil
		}
	}
	return n, nil
}

// integerComparand returns the float n, which was read from v, as an integer if it is one. Compared as
// floats, neighbouring integers above 2^53 would be equal.
func integerComparand(n Value, v Constant) (Value, error) {
	rounded, whole := nearestInteger(n.Float, v)
	switch {
	case rounded.IsNull():
		return Value{Type: TypeDouble, Float: math.Copysign(math.MaxFloat64, n.Float)}, nil
	case whole:
		return rounded, nil
	case n.Float == math.Trunc(n.Float):
		return Value{}, errcode.Errorf(errcode.OutOfRange, "Value out of range: %s is too large to have a fraction: write an integer", v)
	}
	return n, nil
}

// nearestInteger rounds f, which was read from v, to a BIGINT or else a BIGINT UNSIGNED. It returns
// NULL if neither holds the result. whole means that there was no fraction.
func nearestInteger(f float64, v Constant) (rounded Value, whole bool) {
	const maxDigits = 256 // bounds the cost of exact arithmetic
	if math.Abs(f) < 1<<52 {
		return Value{Type: TypeBigInt, Int: int64(math.Round(f))}, f == math.Trunc(f)
	}
	digits := strings.Join(strings.Fields(cmp.Or(v.Text, v.Written)), "")
	if math.IsNaN(f) || math.Abs(f) > 1<<64 || len(digits) > maxDigits {
		return Value{}, false
	}
	exact, ok := new(big.Rat).SetString(digits) // f has lost the last digits
	if !ok {                                    // a computed value has no text
		exact = new(big.Rat).SetFloat64(f)
	}
	digits, minus := strings.CutPrefix(exact.FloatString(0), "-")
	rounded, err := ParseNumber(digits, true, minus)
	if err != nil || !rounded.Type.Integer() {
		return Value{}, false
	}
	return rounded, exact.IsInt()
}

// mismatch returns the error for a v that cannot be converted to the type of c.
func mismatch(v Constant, c *Column) error {
	return errcode.Errorf(errcode.ValueType, "Invalid value type: %s is not a %s", v, c.Declaration())
}

func outOfRange(v Constant, c *Column) error {
	return errcode.Errorf(errcode.OutOfRange, "Value out of range: %s does not fit into %s", v, c.Declaration())
}

// coerceTime converts an integer, NOW or TODAY to a TIMESTAMP.
func coerceTime(v Constant) (Value, error) {
	out := Value{Type: TypeTimestamp, Int: v.Int}
	switch v.Type {
	case TypeBigInt, TypeTimestamp:
		return out, nil
	case TypeUBigInt:
		return out, outOfRange(v, &Column{Type: TypeTimestamp})
	}
	return out, mismatch(v, &Column{Type: TypeTimestamp})
}

// numeric returns v as a number for column c, parsing it if it is a string. It accepts true and
// false, quoted or not, only for a BOOL column.
func numeric(v Constant, c *Column) (Value, error) {
	if v.Type == TypeBool && c.Type == TypeBool || v.Type.Numeric() {
		return v.Value, nil
	}
	if v.Type != TypeVarchar {
		return Value{}, mismatch(v, c)
	}
	if c.Type == TypeBool && (strings.EqualFold(v.Text, "true") || strings.EqualFold(v.Text, "false")) {
		return Bool(len(v.Text) == len("true")), nil
	}
	digits, minus := strings.CutPrefix(strings.TrimSpace(v.Text), "-")
	if !minus {
		digits = strings.TrimPrefix(digits, "+")
	}
	digits = strings.TrimSpace(digits)
	end, isInteger := ScanNumber(digits, 0)
	if end == 0 || end < len(digits) {
		return Value{}, mismatch(v, c)
	}
	return ParseNumber(digits, isInteger, minus)
}

// coerceBool accepts the numbers 0 and 1.
func coerceBool(n Value, v Constant, c *Column) (Value, error) {
	f := float64(n.Int) + n.Float // only one of them is set
	if f != 0 && f != 1 {
		return Value{}, errcode.Errorf(errcode.OutOfRange,
			"Value out of range: %s does not fit into %s, which takes 0 and 1", v, c.Declaration())
	}
	return Bool(f == 1), nil
}

// coerceInt converts the number n to the integer type of c, rounding any fraction. v is the original
// constant, for error messages.
func coerceInt(n Value, v Constant, c *Column) (Value, error) {
	if n.Type.Storage() == StoreFloats {
		n, _ = nearestInteger(n.Float, v)
		if n.IsNull() {
			return n, outOfRange(v, c)
		}
	}
	out := Value{Type: c.Type, Int: n.Int}
	large := n.Type == TypeUBigInt && n.Int < 0 // exceeds the range of BIGINT
	switch {
	case c.Type == TypeUBigInt && (large || out.Int >= 0):
		return out, nil
	case c.Type == TypeUBigInt, large, !c.Type.HoldsInt(out.Int):
		return out, outOfRange(v, c)
	}
	return out, nil
}

func coerceFloat(n Value, v Constant, c *Column) (Value, error) {
	out := Value{Type: c.Type, Float: n.Float}
	switch {
	case n.Type == TypeUBigInt:
		out.Float = float64(uint64(n.Int))
	case n.Type.Integer():
		out.Float = float64(n.Int)
	}
	if c.Type == TypeFloat {
		out.Float = float64(float32(out.Float))
		if math.IsInf(out.Float, 0) {
			return out, outOfRange(v, c)
		}
	}
	return out, nil
}

// coerceText converts v to the variable-length type of c. A number is stored as it was written, and
// a boolean as true or false.
func coerceText(v Constant, c *Column) (Value, error) {
	out := Value{Type: c.Type, Text: v.Text}
	switch {
	case v.Type.Numeric():
		out.Text = v.Written
	case v.Type != TypeVarchar:
		out.Text = v.SQL()
	}
	if rest, ok := strings.CutPrefix(out.Text, `\x`); ok && c.Type.Binary() {
		b, err := hex.DecodeString(rest)
		if err != nil {
			return out, mismatch(v, c)
		}
		out.Text = string(b)
	} else if c.Type == TypeGeometry {
		return out, mismatch(v, c)
	}
	return out, c.CheckText([]byte(out.Text))
}

// coerceJSON converts v to a JSON tag, which is an object. As in TDengine, a blank text, null and an
// object without members are NULL.
func coerceJSON(v Constant, c *Column) (Value, error) {
	trimmed := strings.TrimSpace(v.Text)
	switch {
	case v.Type != TypeVarchar:
		return Value{}, mismatch(v, c)
	case trimmed == "" || strings.EqualFold(trimmed, "null"):
		return Value{}, nil
	}
	err := c.CheckText([]byte(v.Text))
	if trimmed[0] != '{' || errcode.Of(err) == errcode.ValueType {
		return Value{}, errcode.Errorf(errcode.ValueType, "Invalid value type: %s is not a JSON object", v)
	}
	if err != nil {
		return Value{}, err
	}
	return distinctMembers(v.Text)
}

// distinctMembers returns a valid JSON object without the members whose key is empty or repeats an
// earlier one. It returns NULL if no member remains.
func distinctMembers(object string) (Value, error) {
	d := json.NewDecoder(strings.NewReader(object))
	if _, err := d.Token(); err != nil { // the opening brace
		return Value{}, err
	}

	seen := map[json.Token]bool{"": true}
	var kept []string
	var value json.RawMessage
	members := 0
	for ; d.More(); members++ {
		start := d.InputOffset()
		key, err := d.Token()
		if err := cmp.Or(err, d.Decode(&value)); err != nil {
			return Value{}, err
		}
		if !seen[key] {
			kept = append(kept, strings.TrimPrefix(object[start:d.InputOffset()], ","))
		}
		seen[key] = true
	}

	if len(kept) == 0 {
		return Value{}, nil
	}
	if len(kept) < members {
		object = "{" + strings.Join(kept, ",") + "}"
	}
	return Value{Type: TypeJSON, Text: object}, nil
}
