package query

import (
	"cmp"
	"encoding/json"
	"math"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// jsonKey is x->y or x CONTAINS y. A key that is missing or null gives NULL.
func jsonKey(e *sql.Binary, x, y operand) (operand, error) {
	if x.column.Type != sql.TypeJSON || y.column.Type != sql.TypeVarchar {
		return operand{}, wrongType(e, e.Op.String()+" takes a JSON tag and a text")
	}
	member := func(c *cursor) string {
		var object map[string]json.RawMessage
		_ = json.Unmarshal([]byte(x.eval(c).Text), &object) // what is no object has no keys
		return string(object[y.eval(c).Text])
	}
	if e.Op == sql.OpContains {
		return boolean(func(c *cursor) (bool, bool) { return member(c) != "", true }, false), nil
	}
	return operand{column: x.column, member: true, eval: func(c *cursor) sql.Value {
		if raw := member(c); raw != "" && raw != "null" {
			return sql.Value{Type: sql.TypeJSON, Text: raw}
		}
		return sql.Value{}
	}}, nil
}

// beside is o, or for a member of a JSON tag its value as the kind of thing that stands beside
// it: text, number or boolean. Where it is of another kind it is NULL.
func (o operand) beside(other sql.Type) operand {
	if !o.member || other == sql.TypeJSON {
		return o
	}
	return operand{column: column("", other), eval: func(c *cursor) sql.Value {
		if v := jsonScalar(o.eval(c).Text); jsonKind(v.Type) == jsonKind(other) {
			return v
		}
		return sql.Value{}
	}}
}

// jsonKind stands for all types that JSON does not tell apart.
func jsonKind(t sql.Type) sql.Type {
	switch {
	case t == sql.TypeNull, t == sql.TypeBool:
		return t
	case t.Storage() == sql.StoreBytes:
		return sql.TypeVarchar
	}
	return sql.TypeDouble
}

// jsonScalar is the value of a JSON text; NULL for lists and objects.
func jsonScalar(raw string) sql.Value {
	if n, err := strconv.ParseInt(raw, 10, 64); err == nil {
		return integer(n)
	}
	var v any
	_ = json.Unmarshal([]byte(raw), &v) // else it stays nil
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

// canonicalJSON returns the same value for all spellings of a JSON scalar, such as 2 and
// 2.0. Lists and objects are returned unchanged.
func canonicalJSON(v sql.Value) sql.Value {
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
	return compareValues(x, y)
}
