package promapi

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/query/samples"
)

// This file lets a dashboard read the targets of rollups in place of the raw rows. It relies only on their
// columns, so it also works at a hub.

// hasLabelsTag reports whether the tags are those of remote write.
func hasLabelsTag(tags []col.Column) bool {
	return len(tags) == 1 && tags[0].Type == col.TypeJSON && tags[0].Name == "labels"
}

// summaryMetrics returns the metrics of a summary.
func summaryMetrics(table string, columns []col.Column) (list []metric) {
	isMetric := map[string]bool{}
	for _, c := range columns {
		isMetric[c.Name] = samples.IsValue(c.Type) && !fit.IsBookkeeping(c.Name)
	}
	for _, c := range columns {
		if !isMetric[c.Name] {
			continue
		}
		m := metric{name: table + "_" + c.Name, columns: []sql.Expr{column(c.Name)}}
		if at := strings.LastIndex(c.Name, fit.FunctionSeparator); at > 0 {
			m.isFurther = isMetric[c.Name[:at]]
		}
		for _, function := range []string{"last", "max"} { // the maximum also has the increase before a reset
			if name := fit.ResultColumn(c.Name, function); isMetric[name] {
				m.reading = column(name)
			}
		}
		list = append(list, m)
	}
	return list
}

// columnsFor returns the columns that a function reads. For a counter, the mean of a window with a reset
// would look like a second reset.
func (m metric) columnsFor(function string) []sql.Expr {
	if m.reading != nil && slices.Contains([]string{"rate", "irate", "increase", "resets"}, function) {
		return []sql.Expr{m.reading}
	}
	return m.columns
}

// omitUnnamedResults removes the metrics such as load1__max, unless a matcher of the name has their
// separator. A pattern then finds each field once, as in the raw rows.
func (c *candidates) omitUnnamedResults() {
	namesResult := func(m matcher) bool {
		text := m.Value
		if m.pattern != nil {
			text = m.pattern.re.String()
		}
		return m.Name == model.MetricNameLabel && strings.Contains(text, fit.FunctionSeparator)
	}
	if !slices.ContainsFunc(c.matchers, namesResult) {
		c.metrics = slices.DeleteFunc(c.metrics, func(m metric) bool { return m.isFurther })
	}
}

// variants returns a table for each column if t summarizes remote write, and otherwise t. The column v keeps
// the name of the metric. For node_load1, the columns v__max and peak are node_load1__max and node_load1_peak.
func (t *table) variants() (list []*table) {
	if !t.isSummary || !hasLabelsTag(t.tags) {
		return []*table{t}
	}
	for _, m := range t.metrics {
		v := *t
		v.remoteWrite = true
		v.metrics = []metric{m}
		v.metrics[0].name = ""
		v.nameSuffix = strings.TrimPrefix(m.name, t.name)
		if v.nameSuffix == "_v" || strings.HasPrefix(v.nameSuffix, "_v_") {
			v.nameSuffix = strings.TrimPrefix(v.nameSuffix, "_v")
		}
		list = append(list, &v)
	}
	return list
}

// extendLookback lets a statement that reads only summaries find them at every step. With the usual five
// minutes, most steps would lie between two hourly results.
func (r *request) extendLookback(ctx context.Context, s *parser.EvalStmt) error {
	if r.lookback != 0 {
		return nil
	}
	lookback := s.LookbackDelta
	for _, selector := range parser.ExtractSelectors(s.Expr) {
		tables, err := r.matchingTables(ctx, r.task.SuperTables, r.patterns.resolve(selector))
		if err != nil {
			return err
		}
		for _, c := range tables {
			if !c.table.isSummary {
				return nil
			}
			if err := r.measureWindow(ctx, c.table); err != nil {
				return err
			}
			lookback = max(lookback, c.table.lookback())
		}
	}
	s.LookbackDelta = lookback
	return nil
}

// lookback returns how long a result can be the newest. It has the time of its window's start, and the next
// one appears shortly after two windows.
func (t *table) lookback() time.Duration { return t.window * 9 / 4 }

// markEnds adds a stale marker at the end of each window whose successor is overdue. Otherwise the long
// lookback would count a series together with the one that has replaced it.
func (t *table) markEnds(m *alloc.Allocator, points []promql.FPoint) []promql.FPoint {
	if t.window == 0 {
		return points
	}
	length := t.window.Milliseconds()
	if t.window >= 23*time.Hour { // days and months differ in length
		length += length / 8
	}
	overdue := time.Now().Add(-t.lookback()).UnixMilli()
	marked := alloc.Make[promql.FPoint](m, 2*len(points))[:0]
	for i, p := range points {
		marked = append(marked, p)
		continues := i+1 < len(points) && points[i+1].T <= p.T+length
		if !continues && p.T < overdue {
			marked = append(marked, promql.FPoint{T: p.T + length, F: math.Float64frombits(value.StaleNaN)})
		}
	}
	return marked
}

// maxSummaryWindow bounds the effect of a wrong value in the column _end.
const maxSummaryWindow = 366 * 24 * time.Hour

// measureWindow sets t.window.
func (r *request) measureWindow(ctx context.Context, t *table) error {
	if t.window != 0 {
		return nil
	}
	end := column(fit.WindowEndColumn)
	q := t.selectWhere([]sql.Expr{t.time, end}, []sql.Expr{&sql.Binary{Op: sql.OpGt, X: end, Y: t.time}})
	q.Limit = &sql.Limit{Count: 1}
	return r.task.Select(ctx, q, nil, func(page *query.Result) error {
		if page.Rows > 0 {
			from, to := page.Precision.Time(page.Columns[0].Ints[0]), page.Precision.Time(page.Columns[1].Ints[0])
			t.window = min(to.Sub(from), maxSummaryWindow)
		}
		return nil
	})
}
