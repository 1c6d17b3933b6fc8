package sql

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"math"
	"math/big"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file converts the constants of a statement to the type of a column or tag. Tag values and
// the slow path of INSERT share these rules, through coerce. A fraction is rounded for an integer
// column. A value that is out of range or too long is an error; it is never clamped or truncated.
// Conditions read their constants by the same rules, through Comparand.

// Scalar evaluates the constant expression e as a value of the column or tag c. Times are evaluated
// at tc in precision p.
func (tc TimeContext) Scalar(e Expr, c Column, p Precision) (Value, error) {
	if l, ok := e.(*Literal); ok {
		v, err := tc.coerce(constant{l.Value, l.written}, &c, p)
		if err != nil {
			return Value{}, errorf(valueCode(codeOf(err)), "%s (%s)", err, c.Name)
		}
		return v, nil
	}
	if c.Type == TypeTimestamp {
		ts, err := tc.Time(e, p)
		return Value{Type: TypeTimestamp, Int: ts}, err
	}
	return Value{}, errorf(errcode.ValueType, "Invalid value type: %s is not a constant (%s)", clip(e.String()), c.Name)
}

// Comparand converts l for a comparison with values of type other. If INSERT stores l in a column of
// that type without rounding a fraction away, the result equals the stored value and no other. Unlike
// INSERT, it accepts a constant that does not fit, so the result may have another type.
func (tc TimeContext) Comparand(l *Literal, other Type, p Precision) (Value, error) {
	v := constant{l.Value, l.written}
	c := &Column{Type: other, Length: math.MaxInt32}
	if v.Type == TypeNChar {
		v.Type = TypeVarchar
	}

	quoted := v.Type == TypeVarchar
	switch {
	case quoted && other.Binary():
		return coerceText(v, c)
	case other.Storage() == StoreBytes, other.Storage() == StoreNone:
		return l.Value, nil
	case quoted && other == TypeTimestamp:
		ts, err := tc.For(l).ParseTime(v.Text, p)
		return Value{Type: TypeTimestamp, Int: ts}, err
	case v.Type.Storage() != StoreBytes && !v.Type.Numeric():
		return l.Value, nil
	}

	n, err := numeric(v, c)
	if err != nil {
		return Value{}, errorf(errcode.ValueType, "Invalid value type: %s: not a number", v)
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
func integerComparand(n Value, v constant) (Value, error) {
	rounded, whole := nearestInteger(n.Float, v)
	switch {
	case rounded.IsNull():
		return Value{Type: TypeDouble, Float: math.Copysign(math.MaxFloat64, n.Float)}, nil
	case whole:
		return rounded, nil
	case n.Float == math.Trunc(n.Float):
		return Value{}, errorf(errcode.OutOfRange, "Value out of range: %s is too large to have a fraction: write an integer", v)
	}
	return n, nil
}

// nearestInteger rounds f, which was read from v, to a BIGINT or else a BIGINT UNSIGNED. It returns
// NULL if neither holds the result. whole means that there was no fraction.
func nearestInteger(f float64, v constant) (rounded Value, whole bool) {
	const maxDigits = 256 // bounds the cost of exact arithmetic
	if math.Abs(f) < 1<<52 {
		return Value{Type: TypeBigInt, Int: int64(math.Round(f))}, f == math.Trunc(f)
	}
	digits := strings.Join(strings.Fields(cmp.Or(v.Text, v.written)), "")
	if math.IsNaN(f) || math.Abs(f) > 1<<64 || len(digits) > maxDigits {
		return Value{}, false
	}
	exact, ok := new(big.Rat).SetString(digits) // f has lost the last digits
	if !ok {                                    // a computed value has no text
		exact = new(big.Rat).SetFloat64(f)
	}
	digits, minus := strings.CutPrefix(exact.FloatString(0), "-")
	rounded, err := parseNumber(token{kind: integer, text: digits}, minus)
	if err != nil || !rounded.Type.Integer() {
		return Value{}, false
	}
	return rounded, exact.IsInt()
}

// TagValues evaluates the values in u against tags, the tag columns of its super table. It returns
// one value per tag, with NULL for the tags that u omits.
func (tc TimeContext) TagValues(u Using, tags []Column, p Precision) ([]Value, error) {
	return tc.AppendTagValues(nil, &u, tags, p)
}

// CheckDatabase returns an error if u names another database than that of its child table.
func (u *Using) CheckDatabase(database string, child TableName) error {
	if u.Table.Database != "" && u.Table.Database != database {
		return errorf(errcode.Invalid, "Invalid parameters: %s is not in the same database as %s", u.Table, child)
	}
	return nil
}

// AppendTagValues is like TagValues but appends the values to dst.
func (tc TimeContext) AppendTagValues(dst []Value, u *Using, tags []Column, p Precision) ([]Value, error) {
	if len(u.Tags) == 0 && len(u.Values) != len(tags) {
		return nil, errorf(errcode.TagCount, "Tags number not matched: %d values for %d tags of %s", len(u.Values), len(tags), u.Table)
	}
	first := len(dst)
	for range tags {
		dst = append(dst, Value{})
	}
	for i, e := range u.Values {
		at := i
		if len(u.Tags) > 0 {
			at = indexOf(tags, u.Tags[i])
			if at < 0 {
				return nil, errorf(errcode.ColumnName, "Invalid column name: %s is not a tag of %s", u.Tags[i], u.Table)
			}
			if slices.Contains(u.Tags[:i], u.Tags[i]) {
				return nil, errorf(errcode.ColumnName, "Invalid column name: %s appears twice", tags[at].Name)
			}
		}
		v, err := tc.Scalar(e, tags[at], p)
		if err != nil {
			return nil, err
		}
		dst[first+at] = v
	}
	return dst, nil
}

func indexOf(columns []Column, name string) int {
	return slices.IndexFunc(columns, func(c Column) bool { return c.Name == name })
}

// constant is a constant from a statement, before its conversion to the type of a column.
type constant struct {
	Value
	written string // the source text; always set for numbers
}

func (v constant) String() string {
	if v.written != "" {
		return clip(v.written)
	}
	return clip(v.SQL())
}

// valueCode maps the code of an error about a value to be stored. Clients expect the single code
// errcode.Value for both type and range errors.
func valueCode(c Code) Code {
	if c == errcode.ValueType || c == errcode.OutOfRange {
		return errcode.Value
	}
	return c
}

// coerce converts the constant v to the type of column c. It allocates only for errors and for text
// that must be converted.
func (tc TimeContext) coerce(v constant, c *Column, p Precision) (Value, error) {
	text := c.Type.Storage() == StoreBytes
	isNullText := !text && v.Type == TypeVarchar && len(v.Text) == len("null") && strings.EqualFold(v.Text, "null")
	if v.IsNull() || isNullText {
		return Value{}, nil
	}

	switch {
	case c.Type == TypeTimestamp && v.Type == TypeVarchar:
		ts, err := tc.ParseTime(v.Text, p)
		return Value{Type: TypeTimestamp, Int: ts}, err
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

// mismatch returns the error for a v that cannot be converted to the type of c.
func mismatch(v constant, c *Column) error {
	return errorf(errcode.ValueType, "Invalid value type: %s is not a %s", v, c.Declaration())
}

func outOfRange(v constant, c *Column) error {
	return errorf(errcode.OutOfRange, "Value out of range: %s does not fit into %s", v, c.Declaration())
}

// coerceTime converts an integer, NOW or TODAY to a TIMESTAMP.
func coerceTime(v constant) (Value, error) {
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
func numeric(v constant, c *Column) (Value, error) {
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
	l := lexer{src: digits}
	t := l.next()
	isNumber := t.kind == integer || t.kind == decimal
	if !isNumber || t.text != strings.TrimSpace(digits) {
		return Value{}, mismatch(v, c)
	}
	return parseNumber(t, minus)
}

// coerceBool accepts the numbers 0 and 1.
func coerceBool(n Value, v constant, c *Column) (Value, error) {
	f := float64(n.Int) + n.Float // only one of them is set
	if f != 0 && f != 1 {
		return Value{}, errorf(errcode.OutOfRange, "Value out of range: %s does not fit into %s, which takes 0 and 1", v, c.Declaration())
	}
	return Bool(f == 1), nil
}

// coerceInt converts the number n to the integer type of c, rounding any fraction. v is the original
// constant, for error messages.
func coerceInt(n Value, v constant, c *Column) (Value, error) {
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

func coerceFloat(n Value, v constant, c *Column) (Value, error) {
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
func coerceText(v constant, c *Column) (Value, error) {
	out := Value{Type: c.Type, Text: v.Text}
	switch {
	case v.Type.Numeric():
		out.Text = v.written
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
		out.Text, ok = wktToWKB(out.Text)
		if !ok {
			return out, mismatch(v, c)
		}
	}
	return out, c.CheckText([]byte(out.Text))
}

// coerceJSON converts v to a JSON tag, which is an object. As in TDengine, a blank text, null and an
// object without members are NULL.
func coerceJSON(v constant, c *Column) (Value, error) {
	trimmed := strings.TrimSpace(v.Text)
	switch {
	case v.Type != TypeVarchar:
		return Value{}, mismatch(v, c)
	case trimmed == "" || strings.EqualFold(trimmed, "null"):
		return Value{}, nil
	}
	err := c.CheckText([]byte(v.Text))
	if trimmed[0] != '{' || codeOf(err) == errcode.ValueType {
		return Value{}, errorf(errcode.ValueType, "Invalid value type: %s is not a JSON object", v)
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
