package influxql

import (
	"cmp"
	"math"
	"strconv"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file converts types and values between InfluxQL and SQL, and builds the nodes of SQL's syntax tree.

// typeOf returns ql.Unknown for the binary types, which InfluxQL lacks.
func typeOf(t col.Type) ql.DataType {
	switch {
	case t == col.TypeBool:
		return ql.Boolean
	case t == col.TypeUBigInt:
		return ql.Unsigned
	case t == col.TypeVarchar, t == col.TypeNChar:
		return ql.String
	case t.Storage() == col.StoreInts:
		return ql.Integer
	case t.Storage() == col.StoreFloats:
		return ql.Float
	}
	return ql.Unknown
}

var sqlTypes = map[ql.DataType]col.Column{
	ql.Float:    {Type: col.TypeDouble, Length: 8},
	ql.Integer:  {Type: col.TypeBigInt, Length: 8},
	ql.Unsigned: {Type: col.TypeUBigInt, Length: 8},
	ql.Boolean:  {Type: col.TypeBool, Length: 1},
	ql.String:   {Type: col.TypeVarchar, Length: 16 << 10},
	ql.Tag:      {Type: col.TypeVarchar, Length: 16 << 10}, // the limit for all tags of a table
}

func isNumeric(t ql.DataType) bool { return t == ql.Float || t == ql.Integer || t == ql.Unsigned }

// valueAt returns a value as Row holds it.
func valueAt(v *col.Values, row int) any {
	switch {
	case v.Type == col.TypeNull, v.Nulls.Get(row):
		return nil
	case v.Type == col.TypeDouble:
		return v.Floats[row]
	case v.Type == col.TypeFloat: // 0.1, and not 0.10000000149
		shortest, _ := strconv.ParseFloat(strconv.FormatFloat(v.Floats[row], 'g', -1, 32), 64) // it is a valid number
		return shortest
	case v.Type == col.TypeBool:
		return v.Ints[row] != 0
	case v.Type == col.TypeUBigInt:
		return uint64(v.Ints[row])
	case v.Type.Storage() == col.StoreInts:
		return v.Ints[row]
	}
	return string(v.Bytes(row))
}

// sqlValue is the inverse of valueAt. SQL has neither NaN nor infinities, so they become NULL.
func sqlValue(value any) col.Value {
	switch v := value.(type) {
	case float64:
		if !math.IsNaN(v) && !math.IsInf(v, 0) {
			return col.Value{Type: col.TypeDouble, Float: v}
		}
	case int64:
		return col.Value{Type: col.TypeBigInt, Int: v}
	case uint64:
		return col.Value{Type: col.TypeUBigInt, Int: int64(v)}
	case bool:
		return col.Bool(v)
	case string:
		return col.Value{Type: col.TypeVarchar, Text: v}
	}
	return col.Value{}
}

// valueBytes returns the memory that a value takes beside its interface.
func valueBytes(value any) int64 {
	if text, ok := value.(string); ok {
		return 24 + int64(len(text))
	}
	return 8
}

// number converts a number to T. Any other value gives zero.
func number[T float64 | int64 | uint64](value any) T {
	switch v := value.(type) {
	case float64:
		return T(v)
	case int64:
		return T(v)
	case uint64:
		return T(v)
	}
	return 0
}

// convert converts a number to a numeric type. It returns other values unchanged.
func convert(value any, to ql.DataType) any {
	switch from := ql.InspectDataType(value); {
	case from == to, !isNumeric(from):
	case to == ql.Float:
		return number[float64](value)
	case to == ql.Integer:
		return number[int64](value)
	case to == ql.Unsigned:
		return number[uint64](value)
	}
	return value
}

// compareValues compares two values of the same type.
func compareValues(a, b any) int {
	if x, ok := a.(float64); ok {
		return cmp.Compare(x, number[float64](b))
	}
	return expr.Compare(sqlValue(a), sqlValue(b))
}

func column(name string) sql.Expr { return &sql.Ref{Name: name} }

func literal(value any) sql.Expr { return &sql.Literal{Value: sqlValue(value)} }

func function(name string, args ...sql.Expr) sql.Expr { return &sql.Call{Name: name, Args: args} }

func cast(x sql.Expr, to ql.DataType) sql.Expr {
	return &sql.Call{Name: "cast", Args: []sql.Expr{x}, Type: sqlTypes[to]}
}

// combine joins the conditions that are not nil. It returns nil if there are none.
func combine(op sql.Op, conditions ...sql.Expr) (joined sql.Expr) {
	for _, c := range conditions {
		if joined == nil {
			joined = c
		} else if c != nil {
			joined = &sql.Binary{Op: op, X: joined, Y: c}
		}
	}
	return joined
}

func items(exprs ...sql.Expr) []sql.Item {
	list := make([]sql.Item, len(exprs))
	for i, e := range exprs {
		list[i].Expr = e
	}
	return list
}
