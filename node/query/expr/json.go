package expr

import (
	"bytes"
	"cmp"
	"encoding/json"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements the operators on a JSON tag, -> and CONTAINS, and the order of JSON values.
// A member, the result of tag->'key', has no declared type. It remains JSON text until an operator
// converts it to the kind that it needs.

// jsonKey compiles x->y and x CONTAINS y. x->y is NULL if the key is missing or null.
func (env *Env) jsonKey(e *sql.Binary, x, y *Expr) (*Expr, error) {
	if x.Column.Type != col.TypeJSON || y.Column.Type != col.TypeVarchar {
		return nil, invalid(e, errcode.ValueType, "%s takes a JSON tag and a string", e.Op)
	}
	var tag, key, raw col.Value // the last lookup: all rows of a table have the same tag
	member := func(v []col.Value) string {
		if v[0].Text != tag.Text || v[1].Text != key.Text {
			Keep(env.Memory, &tag, text(strings.Clone(v[0].Text)))
			Keep(env.Memory, &key, text(strings.Clone(v[1].Text)))
			Keep(env.Memory, &raw, text(sql.MemberOf(tag.Text, key.Text)))
		}
		return raw.Text
	}
	if e.Op == sql.OpContains {
		return env.perValue(boolType, []*Expr{x, y}, func(v []col.Value) col.Value { return col.Bool(member(v) != "") }), nil
	}
	return env.strict(x.Column, []*Expr{x, y}, func(v []col.Value) col.Value {
		if m := member(v); m != "" && m != "null" {
			return col.Value{Type: col.TypeJSON, Text: m}
		}
		return col.Value{}
	}), nil
}

// coerce gives a type to an operand that has none: a NULL or a JSON value. A JSON value of another
// kind (text, number or boolean) becomes NULL. Any other operand is returned unchanged.
func (env *Env) coerce(x *Expr, to col.Column) *Expr {
	if x.Column.Type == col.TypeNull {
		return env.null(to)
	}
	if x.Column.Type != col.TypeJSON {
		return x
	}
	if isBytes(to.Type) {
		to = varcharType(maxJSONBytes)
	}
	return env.strict(to, []*Expr{x}, func(v []col.Value) col.Value {
		if s := jsonScalar(v[0].Text); jsonKind(s.Type) == jsonKind(to.Type) {
			return Convert(env, s, to)
		}
		return col.Value{}
	})
}

// coerceOperand is like coerce for an operand of e, and applies StrictText.
func (env *Env) coerceOperand(e sql.Expr, x *Expr, to col.Column) (*Expr, error) {
	if env.StrictText && x.Column.Type == col.TypeJSON && isFloat(to.Type) {
		return nil, inexactError(e)
	}
	return env.coerce(x, to), nil
}

// compareMembers compares operands of which at least one is JSON. The comparison of a JSON value
// with an SQL value of another kind is NULL.
func (env *Env) compareMembers(want outcomes, x, y *Expr) *Expr {
	if x.Column.Type != col.TypeJSON {
		want, x, y = want.mirror(), y, x
	}
	return env.strict(boolType, []*Expr{x, y}, func(v []col.Value) col.Value {
		member, other := v[0], v[1]
		if other.Type != col.TypeJSON {
			member = jsonScalar(member.Text)
			if jsonKind(member.Type) != jsonKind(other.Type) {
				return col.Value{}
			}
		}
		return col.Bool(want.has(Compare(member, other)))
	})
}

func compileToJSON(c *call) (*Expr, error) {
	column, s := col.Column{Type: col.TypeJSON, Length: maxJSONBytes}, c.args[0].value.Text
	var compact bytes.Buffer
	if column.CheckText([]byte(s)) != nil || len(s) > maxJSONBytes || json.Compact(&compact, []byte(s)) != nil {
		return nil, c.invalidValue("expected a JSON object of at most %d bytes", maxJSONBytes)
	}
	s = compact.String()
	if s == "{}" {
		return c.null(column), nil
	}
	return c.constant(col.Value{Type: col.TypeJSON, Text: s}, column), nil
}

// jsonKind maps t to one representative type for each JSON kind.
func jsonKind(t col.Type) col.Type {
	switch {
	case t == col.TypeNull, t == col.TypeBool:
		return t
	case t.Storage() == col.StoreBytes:
		return col.TypeVarchar
	}
	return col.TypeDouble
}

// jsonScalar parses a JSON scalar. It returns NULL for arrays and objects.
func jsonScalar(raw string) col.Value {
	if s, ok := sql.JSONText(raw); ok {
		return text(s)
	}
	if n, err := strconv.ParseInt(raw, 10, 64); err == nil {
		return integer(n)
	}
	if n, err := strconv.ParseUint(raw, 10, 64); err == nil {
		return col.Value{Type: col.TypeUBigInt, Int: int64(n)}
	}
	var v any
	_ = json.Unmarshal([]byte(raw), &v) // on error v stays nil
	switch v := v.(type) {
	case string:
		return text(v)
	case float64:
		return col.Value{Type: col.TypeDouble, Float: v}
	case bool:
		return col.Bool(v)
	}
	return col.Value{}
}

// compareJSON orders JSON texts by kind, then by value.
func compareJSON(a, b string) int {
	x, y := jsonScalar(a), jsonScalar(b)
	if order := cmp.Compare(jsonKind(x.Type), jsonKind(y.Type)); order != 0 || x.IsNull() {
		return cmp.Or(order, cmp.Compare(a, b))
	}
	return Compare(x, y)
}
