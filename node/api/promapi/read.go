package promapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file reads series in two steps. One query lists the child tables that the tag index selects,
// and all matchers are tested on their labels. Further queries read the matching tables by name. So
// labels are transferred once for each series, and no rows are read in vain. Time ranges are in
// milliseconds, and include both ends.

// maxChunkTables bounds the table names in one statement.
const maxChunkTables = 500

// chunk is a set of matching series: each of the metrics in each of the child tables.
type chunk struct {
	table     *table
	metrics   []metric
	children  map[string]labels.Labels // by table name
	precision sql.Precision
}

// labelsOf returns the labels of one series.
func (c *chunk) labelsOf(child string, m metric) labels.Labels {
	return m.withName(labels.NewBuilder(c.children[child]))
}

// selectRows returns a query for tbname and items in a time range.
func (c *chunk) selectRows(items string, from, to int64) string {
	var names []string
	for name := range c.children {
		names = append(names, literal(name))
	}
	ticks := func(ms int64) int64 {
		return c.precision.Of(time.UnixMilli(min(max(ms, -1000*maxSeconds), 1000*maxSeconds)))
	}
	return fmt.Sprintf("SELECT tbname, %s FROM %s WHERE %s BETWEEN %d AND %d AND tbname IN (%s)",
		items, c.table.sqlName, c.table.sqlTime, ticks(from), ticks(to+1)-1, strings.Join(names, ","))
}

// visitChunks passes all series that match to visit, which must not keep the chunk.
func (r *request) visitChunks(ctx context.Context, selector []*labels.Matcher, visit func(*chunk) error) error {
	matchers := r.patterns.resolve(selector)
	for _, name := range r.task.SuperTables {
		if !mayHold(name, matchers) {
			continue
		}
		t, err := r.lookUp(ctx, name)
		if err != nil {
			return err
		}
		c := &chunk{table: t, children: map[string]labels.Labels{}}
		for _, m := range t.metrics {
			rejects := func(x matcher) bool { return x.Name == model.MetricNameLabel && !x.matches(ctx, m.name) }
			if t.remoteWrite || !slices.ContainsFunc(matchers, rejects) {
				c.metrics = append(c.metrics, m)
			}
		}
		if len(c.metrics) == 0 {
			continue
		}
		err = r.task.Select(ctx, t.selectChildren(matchers), func(page *query.Result) error { return r.filterPage(ctx, page, c, matchers, visit) })
		if err != nil {
			return err
		}
	}
	return nil
}

// mayHold reports whether a super table could have a matching metric, judging by its name alone.
func mayHold(superTable string, matchers []matcher) bool {
	return schemaless.IsRemoteWriteName(superTable) || !slices.ContainsFunc(matchers, func(m matcher) bool {
		return m.Name == model.MetricNameLabel && m.Type == labels.MatchEqual && !strings.HasPrefix(m.Value, superTable+"_")
	})
}

func (r *request) lookUp(ctx context.Context, name string) (*table, error) {
	if t := r.tables[name]; t != nil {
		return t, nil
	}
	schema, err := r.task.Schema(ctx, name)
	if err == nil {
		err = r.kept.add(ctx, float64(len(schema.Columns)+len(schema.Tags))*columnBytes)
	}
	if err != nil {
		return nil, err
	}
	r.tables[name] = newTable(name, schema)
	return r.tables[name], nil
}

// filterPage fills c with the matching tables in a page of selectChildren, and visits it each time.
func (r *request) filterPage(ctx context.Context, page *query.Result, c *chunk, matchers []matcher, visit func(*chunk) error) error {
	used, b := counter{r.task.Memory.Fork(ctx)}, labels.NewBuilder(labels.EmptyLabels())
	defer used.Release()
	c.precision = page.Precision
	for row := 0; row < page.Rows && ctx.Err() == nil; row++ {
		c.table.setLabels(b, page.Columns, row)
		for _, m := range matchers { // the label of distinctSeries selects one table
			if m.Name == tableLabel && m.Type == labels.MatchEqual && m.Value == string(page.Columns[0].Bytes(row)) {
				b.Set(tableLabel, m.Value)
			}
		}
		set := c.metrics[0].withName(b)
		if !slices.ContainsFunc(matchers, func(m matcher) bool { return !m.matches(ctx, set.Get(m.Name)) }) {
			if err := used.add(ctx, entryBytes+float64(set.ByteSize())); err != nil {
				return err
			}
			c.children[page.Columns[0].Value(row).Text] = set
		}
		if len(c.children) == maxChunkTables || row == page.Rows-1 && len(c.children) > 0 {
			if err := visit(c); err != nil {
				return err
			}
			clear(c.children)
		}
	}
	return ctx.Err()
}

// readSeries returns the matching series that have samples in a time range, sorted by their labels.
func (r *request) readSeries(ctx context.Context, matchers []*labels.Matcher, from, to int64) ([]promql.Series, error) {
	var all []tableSeries
	err := r.visitChunks(ctx, matchers, func(c *chunk) error {
		for _, m := range c.metrics {
			found, err := r.readPoints(ctx, c.selectRows(c.table.sqlTime+", "+strings.Join(m.sqlColumns, ", "), from, to))
			if err != nil {
				return err
			}
			for child, points := range found {
				set := c.labelsOf(child, m)
				if err := r.kept.add(ctx, seriesBytes+float64(set.ByteSize())); err != nil {
					return err
				}
				all = append(all, tableSeries{promql.Series{Metric: set, Floats: *points}, child})
			}
		}
		return nil
	})
	return distinctSeries(all), err
}

// A tableSeries is a series and its child table.
type tableSeries struct {
	promql.Series
	child string
}

// distinctSeries sorts series by their labels. Those with equal labels get tableLabel. For example, the
// column c of a_b and the column b_c of a are both the metric a_b_c.
func distinctSeries(all []tableSeries) []promql.Series {
	slices.SortFunc(all, func(a, b tableSeries) int { return labels.Compare(a.Metric, b.Metric) })
	list := make([]promql.Series, len(all))
	for i, s := range all {
		equalsPrevious := i > 0 && labels.Equal(s.Metric, all[i-1].Metric)
		equalsNext := i+1 < len(all) && labels.Equal(s.Metric, all[i+1].Metric)
		if equalsPrevious || equalsNext {
			s.Metric = labels.NewBuilder(s.Metric).Set(tableLabel, s.child).Labels()
		}
		list[i] = s.Series
	}
	slices.SortFunc(list, func(a, b promql.Series) int { return labels.Compare(a.Metric, b.Metric) })
	return list
}

// readPoints runs a query for tbname, the timestamp and a metric. It returns the points by table name.
// A scan returns the rows of each table in time order.
func (r *request) readPoints(ctx context.Context, statement string) (map[string]*[]promql.FPoint, error) {
	found := map[string]*[]promql.FPoint{}
	return found, r.task.Select(ctx, statement, func(page *query.Result) error {
		if err := r.kept.add(ctx, float64(page.Rows)*pointBytes); err != nil {
			return err
		}
		for row := range page.Rows {
			value, ok := sampleValue(page.Columns[2:], row)
			if !ok {
				continue
			}
			child := page.Columns[0].Bytes(row)
			p := promql.FPoint{T: page.Precision.Time(page.Columns[1].Ints[row]).UnixMilli(), F: value}
			if points := found[string(child)]; points == nil {
				found[string(child)] = &[]promql.FPoint{p}
			} else if last := &(*points)[len(*points)-1]; last.T == p.T {
				*last = p // the last value of a millisecond wins
			} else {
				*points = append(*points, p)
			}
		}
		return nil
	})
}

// visitLabels calls visit for the series that match each of the request's selectors, or for all
// series if it has none.
func (r *request) visitLabels(ctx context.Context, visit func(labels.Labels) error) error {
	for i := range r.selectors {
		if err := r.prepareParsing(ctx, &r.selectors[i]); err != nil {
			return err
		}
	}
	selectors, err := promParser.ParseMetricSelectors(r.selectors)
	if err != nil {
		return fmt.Errorf(`%w "match[]": %w`, errParameter, err)
	}
	if len(selectors) == 0 {
		selectors = append(selectors, nil)
	}
	for _, matchers := range selectors {
		if err := r.visitChunks(ctx, matchers, func(c *chunk) error { return r.visitActive(ctx, c, visit) }); err != nil {
			return err
		}
	}
	return nil
}

// maxListedMetrics bounds the metrics in one statement of visitActive.
const maxListedMetrics = 64

// visitActive calls visit for those series of c that have a sample in the request's time range.
func (r *request) visitActive(ctx context.Context, c *chunk, visit func(labels.Labels) error) error {
	end := cmp.Or(r.end, time.Unix(maxSeconds, 0))
	for metrics := range slices.Chunk(c.metrics, maxListedMetrics) {
		var items []string
		for _, m := range metrics {
			items = append(items, m.lastSample())
		}
		statement := c.selectRows(strings.Join(items, ", "), r.start.UnixMilli(), end.UnixMilli()) + " GROUP BY tbname"
		err := r.task.Select(ctx, statement, func(page *query.Result) error {
			for row := 0; row < page.Rows && ctx.Err() == nil; row++ {
				for i, m := range metrics {
					if page.Columns[1+i].Nulls.Get(row) {
						continue
					}
					if err := visit(c.labelsOf(page.Columns[0].Value(row).Text, m)); err != nil {
						return err
					}
				}
			}
			return ctx.Err()
		})
		if err != nil {
			return err
		}
	}
	return nil
}
