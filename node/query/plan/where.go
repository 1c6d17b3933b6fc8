package plan

import (
	"cmp"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file finds the conditions that let a scan skip data: time ranges, table names and tag values.

var allTime = block.Range{From: math.MinInt64, To: math.MaxInt64}

// conjuncts appends the operands of the top-level ANDs of e, which may be nil.
func conjuncts(found []sql.Expr, e sql.Expr) []sql.Expr {
	if e == nil {
		return found
	}
	if b, ok := e.(*sql.Binary); ok && b.Op == sql.OpAnd {
		return conjuncts(conjuncts(found, b.X), b.Y)
	}
	return append(found, e)
}

// and is the inverse of conjuncts.
func and(conditions []sql.Expr) sql.Expr {
	if len(conditions) == 0 {
		return nil
	}
	all := conditions[0]
	for _, c := range conditions[1:] {
		all = &sql.Binary{Op: sql.OpAnd, X: all, Y: c}
	}
	return all
}

func intersect(a, b block.Range) block.Range {
	return block.Range{From: max(a.From, b.From), To: min(a.To, b.To)}
}

// splitTimeRange returns a range that contains the timestamps of all rows that meet the conditions,
// and the conditions that must still be tested within it.
func splitTimeRange(env *expr.Env, src *source, conditions []sql.Expr) (span block.Range, rest []sql.Expr, err error) {
	span = allTime
	for _, c := range conditions {
		allowed, exact, err := timeRange(env, src, c)
		if err != nil {
			return span, nil, err
		}
		span = intersect(span, allowed)
		if !exact {
			rest = append(rest, c)
		}
	}
	return span, rest, nil
}

// listedRange returns a range that contains the timestamps that conditions such as "ts IN (...)" allow.
// It only narrows a scan. Unlike the result of splitTimeRange, it does not define _qstart, FILL or AUTO.
func listedRange(env *expr.Env, src *source, conditions []sql.Expr) block.Range {
	span := allTime
	for _, c := range conditions {
		if !contains(src.isTime, c) {
			continue
		}
		subject, literals := alternatives(env.Memory, c, nil)
		if src.isTime(subject) {
			span = intersect(span, rangeOfLiterals(env, literals))
		}
		alloc.Drop(env.Memory, literals)
	}
	return span
}

// rangeOfLiterals returns the smallest range with all literals, or allTime if one is not a timestamp.
func rangeOfLiterals(env *expr.Env, literals []*sql.Literal) block.Range {
	span := block.Range{From: math.MaxInt64, To: math.MinInt64}
	for _, l := range literals {
		one, _, err := comparedRange(env, sql.OpEq, l)
		if err != nil { // compiling the condition reports it
			return allTime
		}
		span = block.Range{From: min(span.From, one.From), To: max(span.To, one.To)}
	}
	return span
}

// impliedRange returns a range outside which the timestamp ts fails one of the conditions.
func impliedRange(env *expr.Env, ts sql.Expr, conditions []sql.Expr) block.Range {
	src := &source{time: ts}
	span, _, err := splitTimeRange(env, src, conditions)
	if err != nil { // compiling the conditions reports it
		return allTime
	}
	return intersect(span, listedRange(env, src, conditions))
}

// appendWithin appends the condition that ts lies in span, unless that is empty or all time.
func appendWithin(conditions []sql.Expr, ts sql.Expr, span block.Range) []sql.Expr {
	if span == allTime || span.From >= span.To {
		return conditions
	}
	return append(conditions, &sql.Between{X: ts, Low: integer(span.From), High: integer(span.To - 1)})
}

// mirrored maps a comparison operator to its equivalent with swapped operands.
var mirrored = map[sql.Op]sql.Op{
	sql.OpEq: sql.OpEq, sql.OpLt: sql.OpGt, sql.OpLe: sql.OpGe, sql.OpGt: sql.OpLt, sql.OpGe: sql.OpLe,
}

// timeRange returns a range outside which e is never true. exact means that e is true within it.
func timeRange(env *expr.Env, src *source, e sql.Expr) (span block.Range, exact bool, err error) {
	e = sql.Unrestated(e)
	if b, ok := e.(*sql.Between); ok && !b.Not && src.isTime(b.X) {
		e = and([]sql.Expr{&sql.Binary{Op: sql.OpGe, X: b.X, Y: b.Low}, &sql.Binary{Op: sql.OpLe, X: b.X, Y: b.High}})
	}
	switch b, ok := e.(*sql.Binary); {
	case !ok:
	case b.Op == sql.OpAnd || b.Op == sql.OpOr:
		x, exactX, errX := timeRange(env, src, b.X)
		y, exactY, errY := timeRange(env, src, b.Y)
		if b.Op == sql.OpAnd {
			return intersect(x, y), exactX && exactY, cmp.Or(errX, errY)
		}
		return block.Range{From: min(x.From, y.From), To: max(x.To, y.To)}, false, cmp.Or(errX, errY)
	case mirrored[b.Op] != 0 && src.isTime(b.X):
		return comparedRange(env, b.Op, b.Y)
	case mirrored[b.Op] != 0 && src.isTime(b.Y):
		return comparedRange(env, mirrored[b.Op], b.X)
	}
	return allTime, false, nil
}

// comparedRange is timeRange for the condition "timestamp op limit".
func comparedRange(env *expr.Env, op sql.Op, limit sql.Expr) (span block.Range, exact bool, err error) {
	span = allTime
	ts, ok, err := constantTime(env, limit)
	if !ok {
		return span, false, err
	}
	next := min(ts, math.MaxInt64-1) + 1
	switch op {
	case sql.OpEq:
		span = block.Range{From: ts, To: next}
	case sql.OpGe:
		span.From = ts
	case sql.OpGt:
		span.From = next
	case sql.OpLt:
		span.To = ts
	case sql.OpLe:
		span.To = next
	}
	return span, true, nil
}

// constant returns the value of e, and false unless it is a valid constant expression.
func constant(env *expr.Env, e sql.Expr) (col.Value, bool) {
	if l, ok := e.(*sql.Literal); ok {
		return l.Value, true
	}
	compiled, err := env.Compile(e, nil)
	if err != nil {
		return col.Value{}, false
	}
	return compiled.Constant()
}

// constantTime evaluates e as a timestamp. It fails for a constant text that is not a time,
// and for a date without quotes.
func constantTime(env *expr.Env, e sql.Expr) (ts int64, ok bool, err error) {
	if err := expr.CheckQuotedDate(e); err != nil {
		return 0, false, err
	}
	l, isLiteral := e.(*sql.Literal)
	if !isLiteral {
		v, _ := constant(env, e)
		if math.Abs(v.Float) >= 1<<53 || v.Type == col.TypeJSON { // arithmetic is exact only below 2^53
			return 0, false, nil
		}
		l = &sql.Literal{Value: v}
	}
	v, err := env.Time.Comparand(l, col.TypeTimestamp, env.Precision)
	isTime := v.Type == col.TypeTimestamp || v.Type == col.TypeBigInt
	return v.Int, isTime && err == nil, err
}

// alternatives recognizes a condition that is true only if one expression, the subject, equals one of
// some literals. It appends these to values. The subject is nil for any other condition.
func alternatives(m *alloc.Allocator, e sql.Expr, values []*sql.Literal) (sql.Expr, []*sql.Literal) {
	var subject sql.Expr
	var list []sql.Expr
	switch e := e.(type) {
	case *sql.In:
		if !e.Not {
			subject, list = e.X, e.List
		}
	case *sql.Binary:
		switch _, swapped := e.X.(*sql.Literal); {
		case e.Op == sql.OpEq && swapped:
			subject, list = e.Y, []sql.Expr{e.X}
		case e.Op == sql.OpEq:
			subject, list = e.X, []sql.Expr{e.Y}
		case e.Op == sql.OpOr:
			x, values := alternatives(m, e.X, values)
			if y, values := alternatives(m, e.Y, values); x != nil && y != nil && sql.Equal(x, y) {
				return x, values
			}
		}
	}

	values = alloc.Grow(m, values, len(list))
	for _, item := range list {
		l, ok := item.(*sql.Literal)
		if !ok || l.Value.IsNull() {
			return nil, nil
		}
		values = append(values, l)
	}
	return subject, values
}

// narrowTables lets leaf look up its tables by name or in the tag index, if the condition allows it.
func narrowTables(env *expr.Env, leaf *exec.Leaf, src *source, condition sql.Expr) {
	hasSubject := narrowBySubject(env, leaf, src, condition)
	if b, ok := condition.(*sql.Binary); ok && b.Op == sql.OpOr && !hasSubject {
		narrowByBranches(env, leaf, src, condition)
	}
}

// narrowBySubject is narrowTables for a condition on one tag or on the name. It reports whether the
// condition has a subject; see alternatives.
func narrowBySubject(env *expr.Env, leaf *exec.Leaf, src *source, condition sql.Expr) bool {
	if tag, key := jsonMember(src, condition, sql.OpContains); key != "" {
		leaf.TagMatches = append(leaf.TagMatches, catalog.TagMatch{Tag: tag, Key: key})
	}
	subject, literals := alternatives(env.Memory, condition, nil)
	values := alloc.Make[col.Value](env.Memory, len(literals))
	for i, l := range literals {
		values[i] = l.Value
	}
	tag, key := jsonMember(src, subject, sql.OpKey)
	switch f := src.fieldOf(subject); {
	case key != "" && !slices.ContainsFunc(values, func(v col.Value) bool { return v.Type == col.TypeUBigInt }):
		leaf.TagMatches = append(leaf.TagMatches, catalog.TagMatch{Tag: tag, Key: key, Values: values})
	case f == nil || !convertForIndex(env, values, literals, f.Type):
	case f.Kind == exec.FieldTag:
		leaf.TagMatches = append(leaf.TagMatches, catalog.TagMatch{Tag: f.Name, Values: values})
	case f.Kind == exec.FieldTableName && leaf.Names == nil:
		for _, v := range values {
			leaf.Names = alloc.Append(env.Memory, leaf.Names, printable.Truncate(v.Text, catalog.MaxNameBytes))
		}
		slices.Sort(leaf.Names)
		leaf.Names = slices.Compact(leaf.Names)
	}
	return subject != nil
}

// jsonMember recognizes "tag op 'key'". It returns an empty key for any other expression.
func jsonMember(src *source, e sql.Expr, op sql.Op) (tag, key string) {
	if b, ok := e.(*sql.Binary); ok && b.Op == op {
		if l, ok := b.Y.(*sql.Literal); ok && src.fieldOf(b.X) != nil {
			return src.fieldOf(b.X).Name, l.Value.Text
		}
	}
	return "", ""
}

// convertForIndex sets values to the literals as a tag of type t stores them. It returns false if =
// could be true for a stored value that differs from the result.
func convertForIndex(env *expr.Env, values []col.Value, literals []*sql.Literal, t col.Type) bool {
	for i, l := range literals {
		v, err := env.Time.Comparand(l, t, env.Precision)
		if err != nil || v.Type.Storage() != t.Storage() {
			return false
		}
		values[i] = v
	}
	return t != col.TypeJSON
}
