package influxql

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
)

// This file runs a compiled SELECT, and joins the points of its calls to rows.

func (r *runner) selectRows(ctx context.Context, q *ql.SelectStatement) (Result, error) {
	s, err := r.compile(ctx, q, nil)
	if err != nil {
		return Result{}, err
	}
	windows := 0
	for _, c := range s.calls {
		windows = max(windows, c.precedingWindows())
	}
	r.readable = s.widen(s.times, windows)
	return s.run(ctx, r.memory, allTime, nil)
}

// An execution is one run of a selection.
type execution struct {
	*selection
	scratch *alloc.Allocator // for all that the result does not refer to
	tagKeys []string         // groupBy, and that of all outer queries
	windows grid
	inputs  map[span][]*table // the results of the subqueries
	filters map[*table]sql.Expr
}

// run returns the rows of s, and charges them to m. An outer query passes its time range and its tags.
func (s *selection) run(ctx context.Context, m *alloc.Allocator, times span, outerTags []string) (result Result, err error) {
	e := &execution{
		selection: s,
		scratch:   m.Fork(ctx),
		tagKeys:   union(s.groupBy, outerTags),
		inputs:    map[span][]*table{},
		filters:   map[*table]sql.Expr{},
	}
	defer e.scratch.Release()

	times = times.intersect(s.times)
	if times.to == allTime.to && s.grid.width > 0 {
		times.to = s.now.UnixNano()
	}
	if e.windows, err = s.grid.within(times); err != nil {
		return result, err
	}
	byCall, err := e.readCalls(ctx, times)
	if err != nil {
		return result, err
	}

	result = Result{Columns: s.names, TagKeys: e.tagKeys, Zone: cmp.Or(s.q.Location, time.UTC)}
	for _, one := range e.selectSeries(byCall) {
		lists := make([][]point, len(byCall))
		for i, set := range byCall {
			if found := set[one.id]; found != nil {
				lists[i] = page(found.points, s.q.Offset, s.q.Limit)
			}
		}
		rows, err := e.join(ctx, m, lists)
		if err != nil {
			return result, err
		}
		if len(rows) > 0 {
			m.Charge(one.bytes())
			result.Series = append(result.Series, &Series{one.name, one.tags, rows})
		}
	}
	return result, nil
}

// readCalls returns the points of each call. Without calls, it returns one set with the stored points.
func (e *execution) readCalls(ctx context.Context, times span) (byCall []seriesSet, err error) {
	if len(e.calls) == 0 {
		return e.read(ctx, []*call{{}}, times)
	}

	byCall = make([]seriesSet, len(e.calls))
	for first := 0; first < len(e.calls); {
		if e.calls[first].typ == ql.Unknown {
			first++
			continue
		}
		sources, sourceTimes := e.nextSources(e.calls[first:], times)
		sets, err := e.read(ctx, sources, sourceTimes)
		if err != nil {
			return nil, err
		}
		copy(byCall[first:], sets)
		for _, set := range sets {
			if err := e.complete(ctx, e.calls[first], set, times); err != nil {
				return nil, err
			}
			first++
		}
	}
	return byCall, nil
}

// nextSources returns the sources of the first call and of those following calls that one SELECT can read with it.
func (e *execution) nextSources(calls []*call, times span) ([]*call, span) {
	first, firstTimes := e.source(calls[0], times)
	sources := []*call{first}
	for _, c := range calls[1:min(len(calls), maxSharingCalls)] {
		next, nextTimes := e.source(c, times)
		if c.typ == ql.Unknown || nextTimes != firstTimes || !e.sharesSelect(first, next) {
			break
		}
		sources = append(sources, next)
	}
	return sources, firstTimes
}

// source returns the call within the transforms of c, and the times that they need of it.
func (e *execution) source(c *call, times span) (*call, span) {
	for ; c.transform; c = c.input {
		times = e.inputTimes(c, times)
	}
	return c, times
}

// inputTimes returns the times of the input of a transform. InfluxDB adds one window, even for a longer moving average.
func (e *execution) inputTimes(c *call, times span) span {
	if c.name == "cumulative_sum" {
		return times
	}
	return e.widen(times, 1)
}

// selectSeries returns the distinct series in the order of the result. SLIMIT applies to each measurement.
func (e *execution) selectSeries(byCall []seriesSet) (selected []*series) {
	all := seriesSet{}
	for _, set := range byCall {
		maps.Copy(all, set)
	}
	byName := map[string][]*series{}
	for _, s := range all {
		byName[s.name] = append(byName[s.name], s)
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		slices.SortFunc(byName[name], func(a, b *series) int { return slices.Compare(a.tags, b.tags) })
		selected = append(selected, page(byName[name], e.q.SOffset, e.q.SLimit)...)
	}
	if e.descending {
		slices.Reverse(selected)
	}
	return selected
}

// join returns a row for each time at which one of the calls has a point.
func (e *execution) join(ctx context.Context, m *alloc.Allocator, lists [][]point) ([]Row, error) {
	o := &operands{calls: make([]any, len(lists)), refs: make([]any, len(e.refs))}
	rows := alloc.Make[Row](m, len(lists[0]))[:0]
	for at, more := e.nextTime(lists); more; at, more = e.nextTime(lists) {
		if err := yieldAt(ctx, len(rows)); err != nil {
			return nil, err
		}

		var p point
		for i, list := range lists {
			p = (point{})
			if len(list) > 0 && list[0].time == at {
				p, lists[i] = list[0], list[1:]
			}
			if len(e.calls) > 0 && e.calls[i].typ != ql.Unknown {
				e.setOperand(&o.calls[i], p.value, e.calls[i].typ)
			}
		}
		for i := range e.refs { // there is only one list
			var value any
			if p.refs != nil {
				value = p.refs[i]
			}
			e.setOperand(&o.refs[i], value, e.refTypes[i])
		}

		values := alloc.Make[any](m, len(e.columns))
		for i, c := range e.columns {
			values[i] = c.eval(o)
			m.Charge(valueBytes(values[i]))
		}
		rows = alloc.Append(m, rows, Row{at, values})
	}
	return rows, nil
}

func (e *execution) nextTime(lists [][]point) (next int64, found bool) {
	for _, list := range lists {
		if len(list) == 0 {
			continue
		}
		if !found || e.precedes(list[0].time, next) {
			next, found = list[0].time, true
		}
	}
	return next, found
}

// precedes reports whether time a comes before b in the result.
func (s *selection) precedes(a, b int64) bool {
	if s.descending {
		return a > b
	}
	return a < b
}

// setOperand applies fill() to a value that a row lacks. InfluxDB does that even without GROUP BY time.
func (e *execution) setOperand(operand *any, value any, typ ql.DataType) {
	switch {
	case value != nil:
		*operand = value
	case e.fill != ql.PreviousFill:
		*operand = convert(e.q.FillValue, typ)
	}
}

// complete turns the points of the source of c into those of c, in the order of the result.
func (e *execution) complete(ctx context.Context, c *call, set seriesSet, times span) (err error) {
	if c.transform {
		if err := e.complete(ctx, c.input, set, e.inputTimes(c, times)); err != nil {
			return err
		}
	}
	for _, s := range set {
		switch {
		case c.transform:
			s.points = e.transform(c, s.points)
		case c.name == "", c.name == "distinct", c.name == "integral", isRanking(c.name):
		case e.windows.width > 0 && e.fill != ql.NoFill:
			s.points, err = e.fillWindows(ctx, c, s.points, times)
		}
		if err = cmp.Or(err, cpu.Yield(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// widen adds windows before times, in the order of the result.
func (s *selection) widen(times span, windows int) span {
	for range min(windows, maxParentheses) { // each nested call adds at most one
		if s.descending {
			times.to = min(times.to, allTime.to-s.grid.width) + s.grid.width
		} else {
			times.from = max(times.from, allTime.from+s.grid.width) - s.grid.width
		}
	}
	return times
}

// precedingWindows returns how many windows before the range InfluxDB lets a statement with this call read.
// Only the outermost SELECT counts, so a derivative in a subquery has no value in the first window.
func (c *call) precedingWindows() int {
	if !c.transform {
		return 0
	}
	return max(1, c.count, c.input.precedingWindows())
}
