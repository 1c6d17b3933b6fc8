package expr

import (
	"cmp"
	"encoding/json"
	"math"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements the operators on a JSON tag, -> and CONTAINS, and the order of JSON values.
// A member, the result of tag->'key', has no declared type. It remains JSON text until Coerce
// converts it to the kind of the other operand.

// jsonKey compiles x->y and x CONTAINS y. x->y is NULL if the key is missing or null.
func jsonKey(e *sql.Binary, x, y Operand) (Operand, error) {
	if x.Column.Type != sql.TypeJSON || y.Column.Type != sql.TypeVarchar {
		return Operand{}, wrongTypeError(e, e.Op.String()+" takes a JSON tag and a string")
	}
	member := func(c *Cursor) string {
		var object map[string]json.RawMessage
		_ = json.Unmarshal([]byte(x.Eval(c).Text), &object) // a non-object has no keys
		return string(object[y.Eval(c).Text])
	}
	if e.Op == sql.OpContains {
		return boolean(func(c *Cursor) (bool, bool) { return member(c) != "", true }, false), nil
	}
	return Operand{Column: x.Column, IsJSONMember: true, Eval: func(c *Cursor) sql.Value {
		if raw := member(c); raw != "" && raw != "null" {
			return sql.Value{Type: sql.TypeJSON, Text: raw}
		}
		return sql.Value{}
	}}, nil
}

// Coerce converts a member of a JSON tag to the kind of other: text, number or boolean. Values
// of a different kind become NULL. Any other operand is returned unchanged.
func (o Operand) Coerce(other sql.Type) Operand {
	if !o.IsJSONMember || other == sql.TypeJSON {
		return o
	}
	return Operand{Column: fixedType(other), Eval: func(c *Cursor) sql.Value {
		if v := jsonScalar(o.Eval(c).Text); jsonKind(v.Type) == jsonKind(other) {
			return v
		}
		return sql.Value{}
	}}
}

// jsonKind maps t to one representative type for each JSON kind.
func jsonKind(t sql.Type) sql.Type {
	switch {
	case t == sql.TypeNull, t == sql.TypeBool:
		return t
	case t.Storage() == sql.StoreBytes:
		return sql.TypeVarchar
	}
	return sql.TypeDouble
}

// jsonScalar parses a JSON scalar. It returns NULL for arrays and objects.
func jsonScalar(raw string) sql.Value {
	if n, err := strconv.ParseInt(raw, 10, 64); err == nil {
		return integer(n)
	}
	var v any
	_ = json.Unmarshal([]byte(raw), &v) // on error v stays nil
	switch v := v.(type) {
	case string:
		return text(v)
	case float64:
		return sql.Value{Type: sql.TypeDouble, Float: v}
	case bool:
		return sql.Bool(v)
	}
	return sql.Value{}
}

// CanonicalJSON returns the same value for all spellings of a JSON scalar, such as 2 and
// 2.0. Lists and objects are returned unchanged.
func CanonicalJSON(v sql.Value) sql.Value {
	switch s := jsonScalar(v.Text); {
	case s.IsNull():
		return v
	case s.Type == sql.TypeDouble && s.Float == math.Trunc(s.Float) && math.Abs(s.Float) < 1<<63:
		return integer(int64(s.Float))
	default:
		return s
	}
}

// compareJSON orders JSON texts by kind, then by value.
func compareJSON(a, b string) int {
	x, y := jsonScalar(a), jsonScalar(b)
	if order := cmp.Compare(jsonKind(x.Type), jsonKind(y.Type)); order != 0 || x.IsNull() {
		return cmp.Or(order, cmp.Compare(a, b))
	}
	return Compare(x, y)
}
