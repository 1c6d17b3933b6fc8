package influxql

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file translates one call to a SELECT, and collects the points of its result. Every such SELECT has
// the same columns: the tags of GROUP BY, a time, the value, and selection.refs.

// A point is a value of a call. refs holds selection.refs at its time, or is nil for a filled window.
type point struct {
	time  int64
	value any
	refs  []any
}

// bytes returns the memory that p refers to.
func (p point) bytes() int64 {
	n := valueBytes(p.value) + alloc.Size[any](len(p.refs))
	for _, v := range p.refs {
		n += valueBytes(v)
	}
	return n
}

// A series holds the points of one call for a measurement and the values of its tags.
type series struct {
	id, name string
	tags     []string
	points   []point

	// While it is read, points[reduced:] are the candidates of the window that ends at windowEnd.
	reduced   int
	windowEnd int64
	area      *area // of integral
}

// bytes returns the memory of s without its points.
func (s *series) bytes() int64 {
	return keyBytes + 2*int64(len(s.id)) + alloc.Size[string](len(s.tags))
}

// A seriesSet holds series by their id.
type seriesSet map[string]*series

// A reading reads one call from one table.
type reading struct {
	*execution
	call  *call
	table *table
	times span
	found seriesSet

	field  sql.Expr                     // nil if the SELECT has no calls
	keys   []sql.Expr                   // for tagKeys
	others []sql.Expr                   // for refs
	reduce func(window []point) []point // nil if SQL returns the final points
}

// read returns the points of a call other than a transform, before fill() is applied.
func (e *execution) read(ctx context.Context, c *call, times span) (seriesSet, error) {
	tables, err := e.sources(ctx, c, times)
	if err != nil {
		return nil, err
	}
	all := seriesSet{}
	for _, t := range tables {
		r := &reading{execution: e, call: c, table: t, times: times, found: seriesSet{}, reduce: c.reducer()}
		if err := r.query(ctx); err != nil {
			return nil, err
		}
		for id, s := range r.found {
			if r.finish(s); len(s.points) > 0 {
				all[id] = s
			}
		}
	}
	return all, nil
}

// resolve returns the key that ref names, if it has a type that fits those of the other measurements.
func (r *reading) resolve(ref *ql.VarRef, typ ql.DataType) key {
	k := r.table.lookUp(ref)
	isText := func(t ql.DataType) bool { return t == ql.String || t == ql.Tag }
	switch {
	case k.typ == typ, isText(k.typ) && isText(typ):
		return k
	case isNumeric(k.typ) && isNumeric(typ):
		return key{typ: typ, expr: cast(k.expr, typ)}
	}
	return key{}
}

// hasPoints reports whether the values of k make rows exist. Those of a stored tag do not.
func (r *reading) hasPoints(k key) bool {
	isStoredTag := k.typ == ql.Tag && r.table.db != nil
	return k.expr != nil && !isStoredTag
}

func (r *reading) query(ctx context.Context) (err error) {
	t := r.table
	var present []sql.Expr // a point exists where one of these holds
	for i, ref := range r.refs {
		k := r.resolve(ref, r.refTypes[i])
		r.others = append(r.others, cmp.Or(k.expr, literal(nil)))
		if r.call.field == nil && r.hasPoints(k) {
			present = append(present, &sql.IsNull{X: k.expr, Not: true})
		}
	}
	if ref := r.call.field; ref != nil {
		if k := r.resolve(ref, r.call.fieldType); r.hasPoints(k) {
			r.field = k.expr
			present = append(present, &sql.IsNull{X: k.expr, Not: true})
		}
	}
	if len(present) == 0 || r.times.from > r.times.to {
		return nil
	}

	for _, name := range r.tagKeys {
		r.keys = append(r.keys, t.tag(name).text())
	}
	if r.filters[t] == nil {
		if r.filters[t], err = t.condition(ctx, r.where); err != nil {
			return err
		}
	}

	const maxRanked = 100 // by SQL's TOP and BOTTOM
	ranksMore := r.call.count > maxRanked && r.call.perTags == nil
	if r.call.sql != "" && !ranksMore {
		return r.queryAggregate(ctx)
	}

	if t.db == nil && r.field == nil { // every row of a subquery counts
		present = nil
	}
	return r.queryPoints(ctx, combine(sql.OpAnd, t.during(r.rowSpan()), r.filters[t], combine(sql.OpOr, present...)))
}

// rowSpan returns the times of the rows to read. A subquery has applied the range, and its first window may start earlier.
func (r *reading) rowSpan() span {
	times := r.times.intersect(r.readable)
	if rows := r.table.rows; rows != nil {
		times = span{slices.Min(rows.Columns[0].Ints), slices.Max(rows.Columns[0].Ints)}
	}
	if r.windows.width == 0 {
		return times
	}
	return r.windows.safe(times)
}

func (r *reading) newSelect(at, value sql.Expr) *sql.Select {
	return &sql.Select{Items: items(slices.Concat(r.keys, []sql.Expr{at, value}, r.others)...)}
}

// queryPoints reads the rows that meet a condition.
func (r *reading) queryPoints(ctx context.Context, where sql.Expr) error {
	t := r.table
	q := r.newSelect(t.time, cmp.Or(r.field, literal(nil)))
	q.Where = where
	q.OrderBy = []sql.Order{{Expr: t.time, Desc: r.descending && r.call.name == ""}}
	if r.field == nil && len(r.subqueries) == 1 && r.subqueries[0].picksTimes() {
		q.OrderBy = nil // InfluxDB leaves these rows in the order of their tags
	}

	if r.field != nil || r.q.Limit == 0 || t.db == nil {
		return r.collect(ctx, q)
	}
	q.Limit = &sql.Limit{Count: min(uint64(r.q.Limit)+uint64(r.q.Offset), math.MaxInt64)}
	q.PartitionBy = withoutConstants(r.keys)
	if len(q.PartitionBy) > 0 {
		// LIMIT counts the rows of each series, but in SQL those of all if there is an ORDER BY.
		q.NewestFirst = q.OrderBy[0].Desc
		q.OrderBy = nil
	}
	return r.collect(ctx, q)
}

// withoutConstants returns the keys that can distinguish rows.
func withoutConstants(keys []sql.Expr) []sql.Expr {
	return slices.DeleteFunc(slices.Clone(keys), func(e sql.Expr) bool {
		_, isConstant := e.(*sql.Literal)
		return isConstant
	})
}

// aggregate returns the SQL for the call. It yields a candidate for each value of further keys.
func (r *reading) aggregate() (value sql.Expr, keys []sql.Expr) {
	c := r.call
	value = function(c.sql, r.field)
	switch c.name {
	case "count": // a window without values has no point
		return function("nullif", value, literal(int64(0))), nil
	case "median":
		return function(c.sql, r.field, literal(int64(50))), nil
	case "stddev":
		isSingle := &sql.Binary{Op: sql.OpEq, X: function("count", r.field), Y: literal(int64(1))}
		return function("if", isSingle, literal(undefinedDeviation), value), nil
	case "distinct", countDistinct:
		if r.descending {
			value = function("last", r.field)
		}
		return value, []sql.Expr{r.field}
	case "first", "last": // of points with the same time, SQL picks any, and InfluxDB the largest
		if r.table.db == nil {
			return value, []sql.Expr{r.field}
		}
		return value, []sql.Expr{column("tbname")}
	case "top", "bottom":
		if c.perTags == nil {
			return function(c.sql, r.field, literal(int64(c.count))), nil
		}
		for _, name := range c.perTags {
			keys = append(keys, r.table.tag(name).text())
		}
		return function(map[string]string{"top": "max", "bottom": "min"}[c.name], r.field), keys
	}

	return value, nil
}

// undefinedDeviation stands for the NaN that is the standard deviation of one value. fill() does not replace it.
const undefinedDeviation = -1.0

func (r *reading) queryAggregate(ctx context.Context) (err error) {
	t := r.table
	value, keys := r.aggregate()
	at := literal(int64(0))
	if r.reduce != nil || r.keepsTimes() {
		at = t.time
	} else if r.windows.width > 0 {
		at = column("_wstart")
	}
	q := r.newSelect(at, value)
	q.PartitionBy = withoutConstants(slices.Concat(r.keys, keys))
	if r.reduce != nil {
		q.OrderBy = []sql.Order{{Expr: at}}
	}
	for times, fixed := range r.windows.fixedParts(r.rowSpan()) {
		q.Where = combine(sql.OpAnd, t.during(times), r.filters[t])
		if q.Window, err = t.interval(fixed); err != nil {
			return err
		}
		if err := r.collect(ctx, q); err != nil {
			return err
		}
	}
	return nil
}

// keepsTimes reports whether the points have their own times, and not those of their windows.
func (r *reading) keepsTimes() bool {
	return r.call.name == "" || isRanking(r.call.name) || r.picksTimes()
}

// collect runs a query of newSelect, and adds its rows to their series.
func (r *reading) collect(ctx context.Context, q *sql.Select) error {
	prefix := binary.AppendUvarint(nil, uint64(len(r.table.name)))
	id := append(prefix, r.table.name...)
	nameBytes := len(id)
	var s *series

	return r.table.each(ctx, q, nil, func(columns []sql.Values, row int) {
		tags, rest := columns[:len(r.keys)], columns[len(r.keys):]
		times, values, others := &rest[0], &rest[1], rest[2:]
		p := point{time: times.Ints[row] * r.table.unit, value: valueAt(values, row)}
		if p.value == nil && r.field != nil {
			return
		}
		p.refs = make([]any, len(r.others))
		for i := range p.refs {
			p.refs[i] = valueAt(&others[i], row)
		}

		// Each part of the ID begins with its length, so that different names and tags cannot give the same ID.
		id = id[:nameBytes]
		for i := range tags {
			id = binary.AppendUvarint(id, uint64(len(tags[i].Bytes(row))))
			id = append(id, tags[i].Bytes(row)...)
		}
		if s == nil || s.id != string(id) {
			s = r.found[string(id)]
		}
		if s == nil {
			s = &series{id: string(id), name: r.table.name, tags: textsAt(nil, tags, row), windowEnd: math.MinInt64}
			r.scratch.Charge(s.bytes())
			r.found[s.id] = s
		}
		r.add(s, p)
	})
}

// add takes the next point of a series. It holds the candidates of only one window.
func (r *reading) add(s *series, p point) {
	switch {
	case r.call.name == "integral":
		r.integrate(s, p)
		return
	case r.call.name == "stddev" && p.value == any(undefinedDeviation):
		p.value = math.NaN()
	case r.call.name == "spread":
		p.value = convert(p.value, r.call.typ)
	case r.reduce != nil && p.time >= s.windowEnd:
		r.reduceWindow(s)
		_, s.windowEnd = r.windows.bounds(p.time)
	}
	r.keep(s, p)
}

func (r *reading) keep(s *series, p point) {
	r.scratch.Charge(p.bytes())
	s.points = alloc.Append(r.scratch, s.points, p)
}

func (r *reading) reduceWindow(s *series) {
	window := s.points[s.reduced:]
	if len(window) == 0 {
		return
	}
	for _, p := range window {
		r.scratch.Free(p.bytes())
	}
	s.points = s.points[:s.reduced]
	kept := r.reduce(window)
	for _, p := range kept {
		if !r.keepsTimes() {
			p.time, _ = r.windows.bounds(p.time)
		}
		r.keep(s, p)
	}
	clear(window[len(kept):])
	s.reduced = len(s.points)
}

// finish completes a series after its last row.
func (r *reading) finish(s *series) {
	if s.area != nil {
		r.finishIntegral(s)
		return
	}
	if r.reduce != nil {
		r.reduceWindow(s)
	}
	if r.windows.width == 0 && !r.keepsTimes() {
		for i := range s.points {
			s.points[i].time = r.times.start()
		}
	}
	if r.descending && r.call.name != "" {
		slices.Reverse(s.points)
	}
}
