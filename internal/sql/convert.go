package sql

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file evaluates the constants of a statement for a column or tag. Tag values and the slow path
// of INSERT share these rules, through coerce. Package col has the conversions that need no parser.

// Scalar evaluates the constant expression e as a value of the column or tag c. Times are evaluated
// at tc in precision p.
func (tc TimeContext) Scalar(e Expr, c col.Column, p col.Precision) (col.Value, error) {
	if l, ok := e.(*Literal); ok {
		v, err := tc.coerce(col.Constant{Value: l.Value, Written: l.written}, &c, p)
		if err != nil {
			return col.Value{}, errorf(valueCode(errcode.Of(err)), "%s (%s)", err, c.Name)
		}
		return v, nil
	}
	if c.Type == col.TypeTimestamp {
		ts, err := tc.Time(e, p)
		return col.Value{Type: col.TypeTimestamp, Int: ts}, err
	}
	return col.Value{}, errorf(errcode.ValueType, "Invalid value type: %s is not a constant (%s)", clip(e.String()), c.Name)
}

// Comparand converts l for a comparison with values of type other. If INSERT stores l in a column of
// that type without rounding a fraction away, the result equals the stored value and no other. Unlike
// INSERT, it accepts a constant that does not fit, so the result may have another type.
func (tc TimeContext) Comparand(l *Literal, other col.Type, p col.Precision) (col.Value, error) {
	v := col.Constant{Value: l.Value, Written: l.written}
	c := &col.Column{Type: other, Length: math.MaxInt32}
	if v.Type == col.TypeNChar {
		v.Type = col.TypeVarchar
	}

	quoted := v.Type == col.TypeVarchar
	switch {
	case quoted && other.Binary():
		return tc.coerce(v, c, p)
	case other.Storage() == col.StoreBytes, other.Storage() == col.StoreNone:
		return l.Value, nil
	case quoted && other == col.TypeTimestamp:
		ts, err := tc.For(l).ParseTime(v.Text, p)
		return col.Value{Type: col.TypeTimestamp, Int: ts}, err
	case v.Type.Storage() != col.StoreBytes && !v.Type.Numeric():
		return l.Value, nil
	}

	return v.Comparand(other)
}

// TagValues evaluates the values in u against tags, the tag columns of its super table. It returns
// one value per tag, with NULL for the tags that u omits.
func (tc TimeContext) TagValues(u Using, tags []col.Column, p col.Precision) ([]col.Value, error) {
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
func (tc TimeContext) AppendTagValues(dst []col.Value, u *Using, tags []col.Column, p col.Precision) ([]col.Value, error) {
	if len(u.Tags) == 0 && len(u.Values) != len(tags) {
		return nil, errorf(errcode.TagCount, "Tags number not matched: %d values for %d tags of %s", len(u.Values), len(tags), u.Table)
	}
	first := len(dst)
	for range tags {
		dst = append(dst, col.Value{})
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

func indexOf(columns []col.Column, name string) int {
	return slices.IndexFunc(columns, func(c col.Column) bool { return c.Name == name })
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
func (tc TimeContext) coerce(v col.Constant, c *col.Column, p col.Precision) (col.Value, error) {
	isText := v.Type == col.TypeVarchar && !v.SpellsNull()
	switch {
	case isText && c.Type == col.TypeTimestamp:
		ts, err := tc.ParseTime(v.Text, p)
		return col.Value{Type: col.TypeTimestamp, Int: ts}, err
	case v.Type == col.TypeVarchar && c.Type == col.TypeGeometry:
		return geometry(v, c)
	}
	return v.Convert(c)
}

// geometry converts a text for a GEOMETRY column: well-known text, or its binary form in hexadecimal.
func geometry(v col.Constant, c *col.Column) (col.Value, error) {
	wkb, ok := wktToWKB(v.Text)
	if !ok {
		return v.Convert(c)
	}
	return col.Value{Type: col.TypeGeometry, Text: wkb}, c.CheckText([]byte(wkb))
}
