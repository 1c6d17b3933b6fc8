package hosttest

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/test/support/resultset"
)

// A row maps names of columns and tags to cells, as package resultset defines them.
type row map[string]any

// A term is an SQL expression and its meaning. Scalar expressions read r; aggregates read group.
type term struct {
	sql  string
	eval func(r row, group []row) any
}

// undetermined is the panic with which the evaluator abandons a query that has several valid
// results on the current data, such as LAST over two rows with the same timestamp.
type undetermined struct{}

func column(name string) term { return term{name, func(r row, _ []row) any { return r[name] }} }

func literal(v any) term {
	text := "NULL"
	switch v := v.(type) {
	case string:
		text = "'" + v + "'"
	case float64:
		text = strconv.FormatFloat(v, 'f', -1, 64)
	case bool:
		text = strconv.FormatBool(v)
	}
	return term{text, func(row, []row) any { return v }}
}

func each[T, U any](list []T, f func(T) U) []U {
	out := make([]U, len(list))
	for i, v := range list {
		out[i] = f(v)
	}
	return out
}

func commaList(list []term) string {
	return strings.Join(each(list, func(e term) string { return e.sql }), ", ")
}

func evalAll(list []term, r row, group []row) []any {
	return each(list, func(e term) any { return e.eval(r, group) })
}

// strictOperators maps SQL templates to operations that return NULL if any operand is NULL.
var strictOperators = map[string]func(v []any) any{
	"(%s + %s)":  arithmetic(func(a, b float64) float64 { return a + b }),
	"(%s - %s)":  arithmetic(func(a, b float64) float64 { return a - b }),
	"(%s * %s)":  arithmetic(func(a, b float64) float64 { return a * b }),
	"(%s / %s)":  arithmetic(func(a, b float64) float64 { return a / b }),
	"(%s %% %s)": arithmetic(math.Mod),

	"ABS(%s)":            func(v []any) any { return math.Abs(v[0].(float64)) },
	"FLOOR(%s)":          func(v []any) any { return math.Floor(v[0].(float64)) },
	"ROUND(%s)":          func(v []any) any { return math.Round(v[0].(float64)) },
	"CAST(%s AS BIGINT)": func(v []any) any { return math.Trunc(v[0].(float64)) },
	"UPPER(%s)":          func(v []any) any { return strings.ToUpper(v[0].(string)) },
	"CONCAT(%s, %s)":     func(v []any) any { return v[0].(string) + v[1].(string) },

	"%s = %s":              func(v []any) any { return v[0] == v[1] },
	"%s <> %s":             func(v []any) any { return v[0] != v[1] },
	"%s < %s":              func(v []any) any { return less(v[0], v[1]) },
	"%s > %s":              func(v []any) any { return less(v[1], v[0]) },
	"%s <= %s":             func(v []any) any { return !less(v[1], v[0]) },
	"%s >= %s":             func(v []any) any { return !less(v[0], v[1]) },
	"%s BETWEEN %s AND %s": func(v []any) any { return !less(v[0], v[1]) && !less(v[2], v[0]) },
	"%s IN (%s, %s)":       func(v []any) any { return slices.Contains(v[1:], v[0]) },
	"%s NOT IN (%s, %s)":   func(v []any) any { return !slices.Contains(v[1:], v[0]) },
	"%s LIKE '%%th'":       func(v []any) any { return strings.HasSuffix(v[0].(string), "th") },
	"%s MATCH '^n'":        func(v []any) any { return strings.HasPrefix(v[0].(string), "n") },
	"(NOT (%s))":           func(v []any) any { return v[0] == false },
}

// nullOperators holds the operations that handle NULL operands themselves.
var nullOperators = map[string]func(v []any) any{
	"%s IS NULL":     func(v []any) any { return v[0] == nil },
	"%s IS NOT NULL": func(v []any) any { return v[0] != nil },
	"(%s AND %s)":    logical(false),
	"(%s OR %s)":     logical(true),
	"CASE WHEN %s THEN %s ELSE %s END": func(v []any) any {
		if v[0] == true {
			return v[1]
		}
		return v[2]
	},
}

func less(a, b any) bool { return resultset.Compare(a, b) < 0 }

func arithmetic(f func(a, b float64) float64) func([]any) any {
	return func(v []any) any {
		if x := f(v[0].(float64), v[1].(float64)); !math.IsNaN(x) && !math.IsInf(x, 0) {
			return x
		}
		return nil // division by zero
	}
}

// logical returns three-valued OR if dominant is true, and AND otherwise.
func logical(dominant bool) func([]any) any {
	return func(v []any) any {
		switch {
		case slices.Contains(v, any(dominant)):
			return dominant
		case slices.Contains(v, nil):
			return nil
		}
		return !dominant
	}
}

// apply returns the operation with the given template.
func apply(template string, args ...term) term {
	f, strict := strictOperators[template]
	if !strict {
		f = nullOperators[template]
	}
	texts := each(args, func(e term) any { return e.sql })
	return term{fmt.Sprintf(template, texts...), func(r row, group []row) any {
		if v := evalAll(args, r, group); !strict || !slices.Contains(v, nil) {
			return f(v)
		}
		return nil
	}}
}

func filter(rows []row, condition term) []row {
	return slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return condition.eval(r, nil) != true })
}

func sum(v []float64) (total float64) {
	for _, x := range v {
		total += x
	}
	return total
}

func mean(v []float64) float64 { return sum(v) / float64(len(v)) }

var reducers = map[string]func([]float64) float64{
	"SUM":    sum,
	"AVG":    mean,
	"MIN":    slices.Min[[]float64],
	"MAX":    slices.Max[[]float64],
	"SPREAD": func(v []float64) float64 { return slices.Max(v) - slices.Min(v) },
	"STDDEV": func(v []float64) float64 {
		m := mean(v)
		return math.Sqrt(mean(each(v, func(x float64) float64 { return (x - m) * (x - m) })))
	},
}

var countRows = term{"COUNT(*)", func(_ row, group []row) any { return float64(len(group)) }}

// aggregate returns a call of COUNT, FIRST, LAST, LAST_ROW or one of the reducers.
func aggregate(name string, arg term) term {
	notNull, selected := apply("%s IS NOT NULL", arg), beside(name, arg, arg)
	return term{name + "(" + arg.sql + ")", func(_ row, group []row) any {
		rows := filter(group, notNull)
		switch {
		case name == "COUNT":
			return float64(len(rows))
		case len(rows) == 0:
			return nil
		case reducers[name] == nil:
			return selected.eval(nil, group)
		}
		return reducers[name](each(rows, func(r row) float64 { return arg.eval(r, nil).(float64) }))
	}}
}

// beside returns e, evaluated on the row that selector(arg) selects.
func beside(selector string, arg, e term) term {
	key, extreme, notNull := column("ts"), slices.MaxFunc[[]any], apply("%s IS NOT NULL", arg)
	if selector == "MIN" || selector == "MAX" {
		key = arg
	}
	if selector == "MIN" || selector == "FIRST" {
		extreme = slices.MinFunc[[]any]
	}
	return term{e.sql, func(_ row, rows []row) any {
		if selector != "LAST_ROW" {
			rows = filter(rows, notNull)
		}
		if len(rows) == 0 {
			panic(undetermined{})
		}
		best := extreme(each(rows, func(r row) any { return key.eval(r, nil) }), resultset.Compare)
		ties := filter(rows, apply("%s = %s", key, literal(best)))
		values := slices.Compact(each(ties, func(r row) any { return e.eval(r, nil) }))
		if len(values) > 1 {
			panic(undetermined{})
		}
		return values[0]
	}}
}
