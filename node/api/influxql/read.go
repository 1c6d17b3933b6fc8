package influxql

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file translates one call to a SELECT, and collects the points of its result. Every such SELECT has
// the same columns: the tags of GROUP BY, a time, the value, and selection.refs. Calls that share a SELECT
// have no refs, and a column each for their values.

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

	present []sql.Expr                   // a point exists where one of these holds
	field   sql.Expr                     // nil if the SELECT has no calls
	keys    []sql.Expr                   // for tagKeys
	others  []sql.Expr                   // for refs
	reduce  func(window []point) []point // nil if SQL returns the final points

	companions []*reading // of the further calls that this reading's SELECT computes
}

// read returns the points of calls other than transforms, before fill() is applied. One SELECT for each
// table computes all of them; see sharesSelect.
func (e *execution) read(ctx context.Context, calls []*call, times span) ([]seriesSet, error) {
	tables, err := e.sources(ctx, calls[0], times)
	if err != nil {
		return nil, err
	}
	byCall := make([]seriesSet, len(calls))
	for i := range byCall {
		byCall[i] = seriesSet{}
	}

	for _, t := range tables {
		readings := make([]*reading, len(calls))
		for i, c := range calls {
			readings[i] = &reading{execution: e, call: c, table: t, times: times, found: seriesSet{}, reduce: c.reducer()}
			readings[i].bind()
		}

		withPoints := slices.DeleteFunc(slices.Clone(readings), func(r *reading) bool { return len(r.present) == 0 })
		if len(withPoints) == 0 || times.from > times.to {
			continue
		}
		withPoints[0].companions = withPoints[1:]
		if err := withPoints[0].query(ctx); err != nil {
			return nil, err
		}

		for i, r := range readings {
			for id, s := range r.found {
				if r.finish(s); len(s.points) > 0 {
					byCall[i][id] = s
				}
			}
		}
	}
	return byCall, nil
}

// maxSharingCalls bounds the calls of one SELECT. It holds a state for each call in each window, even where a field has no value.
const maxSharingCalls = 32

// sharesSelect reports whether one SELECT can compute two calls. Otherwise mean(*) would read each row once for each field.
func (e *execution) sharesSelect(a, b *call) bool {
	// With a limit, the result may be far smaller than the states of several calls.
	if a.name != b.name || len(e.subqueries) > 0 || e.q.Limit > 0 || e.q.SLimit > 0 {
		return false
	}
	switch a.name {
	case "count", "sum", "mean", "spread", "stddev", "min", "max": // they need no times, no further keys, and little memory
		return true
	}
	return false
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

// bind finds the columns that the call reads.
func (r *reading) bind() {
	for i, ref := range r.refs {
		k := r.resolve(ref, r.refTypes[i])
		r.others = append(r.others, cmp.Or(k.expr, literal(nil)))
		if r.call.field == nil && r.hasPoints(k) {
			r.present = append(r.present, &sql.IsNull{X: k.expr, Not: true})
		}
	}
	if ref := r.call.field; ref != nil {
		if k := r.resolve(ref, r.call.fieldType); r.hasPoints(k) {
			r.field = k.expr
			r.present = append(r.present, &sql.IsNull{X: k.expr, Not: true})
		}
	}
}

func (r *reading) query(ctx context.Context) (err error) {
	t := r.table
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

	present := r.present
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
	for _, other := range r.companions {
		value, _ := other.aggregate()
		q.Items = append(q.Items, sql.Item{Expr: value})
	}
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

// collect runs a query of newSelect, and adds its rows to the series of r and its companions.
func (r *reading) collect(ctx context.Context, q *sql.Select) error {
	collectors := []func([]col.Values, int){r.collector(len(r.keys), 0)}
	for i, other := range r.companions {
		collectors = append(collectors, other.collector(len(r.keys), 1+i))
	}
	return r.table.each(ctx, q, nil, func(columns []col.Values, row int) {
		for _, collect := range collectors {
			collect(columns, row)
		}
	})
}

// collector returns a function that adds a row to its series. The row starts with keys tags. position is the
// place of r among the calls of the query.
func (r *reading) collector(keys, position int) func(columns []col.Values, row int) {
	prefix := binary.AppendUvarint(nil, uint64(len(r.table.name)))
	id := append(prefix, r.table.name...)
	nameBytes := len(id)
	var s *series

	return func(columns []col.Values, row int) {
		tags, rest := columns[:keys], columns[keys:]
		times, values, others := &rest[0], &rest[1+position], rest[2:]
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
	}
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
