package expr

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file converts values between types. A conversion keeps the value, or gives NULL. It may only drop
// the fraction for an integer, and round to the nearest float. A BOOL tells whether a number is not zero, as in PostgreSQL.

// maxNumberChars is the length of the longest number that Convert prints.
const maxNumberChars = 32

// Convert converts v to the type of a column, as CAST does.
func Convert(env *Env, v col.Value, to col.Column) col.Value {
	if v.Type == col.TypeJSON && to.Type != col.TypeJSON {
		if s := jsonScalar(v.Text); !s.IsNull() || !isBytes(to.Type) {
			v = s
		}
	}
	switch {
	case v.IsNull() || to.Type.Storage() == col.StoreNone || to.Type == col.TypeJSON && v.Type != to.Type:
		return col.Value{}
	case isBytes(to.Type):
		return fitText(formatValue(v), to)
	case isBytes(v.Type) && to.Type == col.TypeTimestamp:
		if ts, err := strconv.ParseInt(v.Text, 10, 64); err == nil {
			return timestamp(ts)
		}
		return env.textToTime(v.Text)
	case isBytes(v.Type) && to.Type == col.TypeBool && (strings.EqualFold(v.Text, "true") || strings.EqualFold(v.Text, "false")):
		return col.Bool(len(v.Text) == len("true"))
	}

	n := asNumber(v)
	if isBytes(v.Type) && isFloat(n.Type) && isLarge(n) && to.Type.Integer() { // reading it has changed its last digits
		return col.Value{}
	}
	return convertNumber(n, to.Type)
}

func convertNumber(v col.Value, to col.Type) col.Value {
	switch f := asFloat(v); {
	case v.IsNull():
	case to == col.TypeDouble:
		return double(f)
	case to == col.TypeFloat:
		if f := float64(float32(f)); isFinite(f) {
			return col.Value{Type: to, Float: f}
		}
	case to == col.TypeBool:
		return col.Bool(f != 0)
	default:
		n := widen(v.Int, signMask(v.Type))
		if isFloat(v.Type) {
			n = truncate(f)
		}
		if n.fits(to) {
			return col.Value{Type: to, Int: n.low}
		}
	}
	return col.Value{}
}

var numberSyntax = regexp.MustCompile(`^[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?$`)

// asNumber returns v, or the decimal number that it spells if it is a text. Any other text gives NULL.
// Unlike a cast to DOUBLE, it keeps large integers exact.
func asNumber(v col.Value) col.Value {
	if !isBytes(v.Type) {
		return v
	}
	s := strings.TrimSpace(v.Text)
	if !numberSyntax.MatchString(s) {
		return col.Value{}
	}
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		return integer(n)
	}
	f, err := strconv.ParseFloat(s, 64)
	if err != nil {
		return col.Value{}
	}
	if isLarge(double(f)) {
		if n, ok := wholeNumber(&sql.Literal{Value: text(s)}); ok {
			return n
		}
	}
	return double(f)
}

// formatValue returns v as a text. A float has its shortest decimal form.
func formatValue(v col.Value) string {
	switch size := math.Abs(v.Float); {
	case isBytes(v.Type):
		return v.Text
	case !isFloat(v.Type):
		return v.SQL()
	case size != 0 && size < 1e-6 || size >= 1e21:
		return strconv.FormatFloat(v.Float, 'e', -1, 8*v.Type.Width())
	}
	return strconv.FormatFloat(v.Float, 'f', -1, 8*v.Type.Width())
}

// fitText returns NULL if s is too long.
func fitText(s string, to col.Column) col.Value {
	if len(s) > textBytes(to) || to.Type == col.TypeNChar && charOffset(s, to.Length) < len(s) {
		return col.Value{}
	}
	return col.Value{Type: to.Type, Text: s}
}

// CommonType returns a type that holds the values of both a and b, with the name of a. A text and a
// number give a text. It returns false for JSON or binary data together with another type.
func CommonType(a, b col.Column) (col.Column, bool) {
	name := a.Name
	switch {
	case b.Type == col.TypeNull:
	case a.Type == col.TypeNull:
		a = b
	case a.Type == b.Type:
		a.Length = max(a.Length, b.Length)
	case !isBytes(a.Type) && !isBytes(b.Type):
		a = fixedType(commonNumberType(a.Type, b.Type))
	default:
		a, b = asTextType(a), asTextType(b)
		if !isText(a.Type) || !isText(b.Type) {
			return col.Column{}, false
		}
		a.Length = max(a.Length, b.Length)
		if b.Type == col.TypeNChar {
			a.Type = b.Type
		}
	}
	a.Name = name
	return a, true
}

func asTextType(c col.Column) col.Column {
	if isBytes(c.Type) {
		return c
	}
	return varcharType(maxNumberChars)
}

func commonNumberType(a, b col.Type) col.Type {
	switch {
	case isFloat(a) || isFloat(b):
		return col.TypeDouble
	case a == col.TypeTimestamp || b == col.TypeTimestamp:
		return col.TypeTimestamp
	case isUnsigned(a) == isUnsigned(b) || a == col.TypeBool || b == col.TypeBool:
		return max(a, b) // the types are numbered by width
	case a == col.TypeUBigInt || b == col.TypeUBigInt:
		return col.TypeDouble
	}
	return col.TypeBigInt
}

// unify converts args, the alternative results of e, in place to their common type.
func (env *Env) unify(e sql.Expr, args []*Expr) (col.Column, error) {
	typed := slices.IndexFunc(args, func(x *Expr) bool { return x.Column.Type != col.TypeJSON && x.Column.Type != col.TypeNull })
	var common col.Column
	alternatives := alloc.Make[Alternative](env.Memory, len(args))
	for i := range args {
		if typed >= 0 && args[i].Column.Type == col.TypeJSON {
			x, err := env.coerceOperand(e, args[i], fixedType(jsonKind(args[typed].Column.Type)))
			if err != nil {
				return common, err
			}
			args[i] = x
		}
		next, ok := CommonType(common, args[i].Column)
		if !ok {
			return common, invalid(e, errcode.ValueType, "cannot combine %s with %s", common.Type, args[i].Column.Type)
		}
		common = next
		alternatives[i] = Alternative{args[i].Column.Type, args[i].value}
	}

	common = NarrowType(common, alternatives)
	if common.Type == col.TypeDouble {
		if err := env.checkExact(e, args...); err != nil {
			return common, err
		}
	}

	for i, x := range args {
		if x.Column.Type != common.Type {
			args[i] = env.cast(x, common)
		}
	}
	return common, nil
}

func (env *Env) cast(x *Expr, to col.Column) *Expr {
	switch from := x.Column.Type; {
	case from.Integer() && to.Type == col.TypeDouble:
		return env.floats(x)
	case from.Numeric() && to.Type.Integer():
		return env.castToInteger(x, to)
	}
	return env.strict(to, []*Expr{x}, func(v []col.Value) col.Value { return Convert(env, v[0], to) })
}

// castToInteger is cast from a number to an integer.
func (env *Env) castToInteger(x *Expr, to col.Column) *Expr {
	var exact []int128
	result := env.node(to, []*Expr{x}, func(out *col.Values, b *Batch) {
		exact = exact[:0]
		v := x.loadIntegers(alloc.Extend(out.Memory, &exact, b.Rows), b)
		dst := alloc.Extend(out.Memory, &out.Ints, b.Rows)
		for i, n := range exact {
			dst[i] = n.low
			if !n.fits(to.Type) {
				setNull(out, i)
			}
		}
		copyNulls(out, v)
	})
	result.rowBytes += int(alloc.Size[int128](2)) // as in bufferBytes
	return result
}

// floats returns the number x in a form that is stored as float64.
func (env *Env) floats(x *Expr) *Expr {
	if isFloat(x.Column.Type) {
		return x
	}
	return env.node(doubleType, []*Expr{x}, func(out *col.Values, b *Batch) {
		v, dst := x.Eval(b), alloc.Extend(out.Memory, &out.Floats, b.Rows)
		copyAsFloats(dst, v, 0)
		copyNulls(out, v)
	})
}

func compileCast(c *call) (*Expr, error) {
	from, to := c.args[0].Column.Type, c.source.Type
	switch {
	case to.Type == col.TypeNull:
		return nil, c.invalidValue("expected CAST(x AS type)")
	case to.Type == col.TypeDecimal:
		return nil, col.ErrDecimal
	case to.Type == col.TypeGeometry || to.Type == col.TypeBlob:
		return nil, sql.Unsupported("CAST to " + to.Type.String())
	case to.Type == col.TypeJSON,
		from == col.TypeVarBinary && to.Type != from,
		to.Type == col.TypeVarBinary && !isBytes(from) && from != col.TypeNull:
		return nil, invalid(c.source, errcode.ArgumentType, "cannot convert %s to %s", from, to.Type)
	}
	if to.Type == col.TypeTimestamp {
		if err := CheckQuotedDate(c.source.Args[0]); err != nil {
			return nil, err
		}
		if x := c.args[0]; x.isConstant && isText(from) && !isInteger(x.value.Text) {
			return c.readTimes(c.source, to, c.args, firstText)
		}
	}
	if n, ok := ExactInteger(c.source.Args[0], to.Type); ok {
		return c.cast(c.literal(n), to), nil
	}
	result := c.cast(c.args[0], to)
	result.floatBound = 0 // an explicit CAST accepts rounding
	return result, nil
}

func isInteger(s string) bool {
	_, err := strconv.ParseInt(s, 10, 64)
	return err == nil
}
