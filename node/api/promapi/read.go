package promapi

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/query/samples"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file reads series in two steps. One query lists the child tables that the tag index selects,
// and all matchers are tested on their labels. Further queries read the points of the matching tables by
// name. So labels are transferred once for each series, and no rows are read in vain.

// span is a time range in milliseconds, which includes both ends.
type span struct{ from, to int64 }

// candidates is a page of the child tables of one super table that may match a selector.
type candidates struct {
	table    *table
	metrics  []metric // those that match
	matchers []matcher
	page     *query.Result // of selectChildren
}

// visitCandidates passes all children of superTables that may match to visit, which must not keep the page. If distinct
// names a label, it may omit all but one of the tables that have the same value of it, matching or not.
func (r *request) visitCandidates(
	ctx context.Context, superTables []string, matchers []matcher, distinct string, visit func(*candidates) error,
) error {
	tables, err := r.matchingTables(ctx, superTables, matchers)
	if err != nil {
		return err
	}
	for _, c := range tables {
		t := c.table
		hint := t.prefixHint(matchers)
		if h := t.tagHint(distinct); distinct != "" && h != nil {
			h.Distinct = true
			hint = h
		}
		err = r.task.Select(ctx, t.selectChildren(matchers), hint, func(page *query.Result) error {
			c.page = page
			return visit(c)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// matchingTables returns those of superTables that may have a matching metric, without a page.
func (r *request) matchingTables(ctx context.Context, superTables []string, matchers []matcher) (list []*candidates, _ error) {
	labelled := r.task.MayMatch(func(s *catalog.Schema) bool { return hasLabelsTag(s.Tags()) })
	for _, name := range superTables {
		if !mayHold(name, matchers) && !slices.Contains(labelled, name) {
			continue
		}
		tables, err := r.lookUp(ctx, name)
		if err != nil {
			return nil, err
		}
		for _, t := range tables {
			if metrics := t.matchingMetrics(ctx, matchers); len(metrics) > 0 {
				list = append(list, &candidates{table: t, metrics: metrics, matchers: matchers})
			}
		}
	}
	return list, nil
}

func (t *table) matchingMetrics(ctx context.Context, matchers []matcher) (list []metric) {
	for _, m := range t.metrics {
		rejects := func(x matcher) bool { return x.Name == model.MetricNameLabel && !x.matches(ctx, m.name) }
		if t.remoteWrite || !slices.ContainsFunc(matchers, rejects) {
			list = append(list, m)
		}
	}
	return list
}

// mayHold reports whether a super table could have a matching metric, judging by its name alone.
func mayHold(superTable string, matchers []matcher) bool {
	return schemaless.IsRemoteWriteName(superTable) || !slices.ContainsFunc(matchers, func(m matcher) bool {
		return m.Name == model.MetricNameLabel && m.Type == labels.MatchEqual && !strings.HasPrefix(m.Value, superTable+"_")
	})
}

func (r *request) lookUp(ctx context.Context, name string) ([]*table, error) {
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
	r.tables[name] = newTable(name, schema).variants()
	return r.tables[name], nil
}

// match resets b to the labels of the first metric in a row, and reports whether they match.
func (c *candidates) match(ctx context.Context, b *labels.Builder, row int) bool {
	c.table.setLabels(b, c.page.Columns, row)
	c.metrics[0].setName(b)
	for _, m := range c.matchers { // the label of distinctSeries selects one table
		if m.Name == tableLabel && m.Type == labels.MatchEqual && m.Value == string(c.page.Columns[0].Bytes(row)) {
			b.Set(tableLabel, m.Value)
		}
	}
	return !slices.ContainsFunc(c.matchers, func(m matcher) bool { return !m.matches(ctx, b.Get(m.Name)) })
}

// chunk is a set of matching series: each of the metrics in each of the child tables.
type chunk struct {
	*candidates
	children map[string]labels.Labels // of the first of the candidates' metrics, by table name
	metrics  []metric                 // those of the candidates that the tables may have samples of
}

// labelsOf returns the labels of one series.
func (c *chunk) labelsOf(child string, m metric) labels.Labels {
	if m.name == c.candidates.metrics[0].name {
		return c.children[child]
	}
	b := labels.NewBuilder(c.children[child])
	m.setName(b)
	return b.Labels()
}

// during returns the conditions for a time range.
func (c *chunk) during(times span) []sql.Expr {
	return []sql.Expr{
		&sql.Binary{Op: sql.OpGe, X: c.table.time, Y: intLiteral(samples.Timestamp(times.from, c.page.Precision))},
		&sql.Binary{Op: sql.OpLt, X: c.table.time, Y: intLiteral(samples.Timestamp(times.to+1, c.page.Precision))},
	}
}

// selectLast returns a query for the last samples of metrics in the tables of c, after the given items.
func (c *chunk) selectLast(metrics []metric, times span, items ...sql.Expr) *sql.Select {
	for _, m := range metrics {
		items = append(items, m.lastSample())
	}
	names := &sql.In{X: tableName}
	for name := range c.children {
		names.List = append(names.List, textLiteral(name))
	}
	return c.table.selectWhere(items, append(c.during(times), names))
}

// A rowFilter decides whether a matching table with the labels in b is needed.
type rowFilter func(b *labels.Builder) bool

func allRows(*labels.Builder) bool { return true }

// visitChunks passes the tables that match and are needed to visit, which must not keep the chunk. It may
// omit series that have no sample within times.
func (r *request) visitChunks(ctx context.Context, from *candidates, needed rowFilter, times span, visit func(*chunk) error) error {
	used := counter{r.task.Memory.Fork(ctx)}
	defer used.Release()
	c := &chunk{from, map[string]labels.Labels{}, from.metrics}
	b := labels.NewBuilder(labels.EmptyLabels())
	for row := 0; row < c.page.Rows && ctx.Err() == nil; row++ {
		if !c.match(ctx, b, row) || !needed(b) {
			continue
		}
		set := b.Labels()
		if err := used.add(ctx, entryBytes+float64(set.ByteSize())); err != nil {
			return err
		}
		c.children[c.page.Columns[0].Value(row).Text] = set
		if len(c.children) == route.MaxSampledTables {
			if err := r.visitNarrowed(ctx, *c, times, visit); err != nil {
				return err
			}
			clear(c.children)
		}
	}
	if len(c.children) == 0 || ctx.Err() != nil {
		return ctx.Err()
	}
	return r.visitNarrowed(ctx, *c, times, visit)
}

// narrowingParts is the number of parts into which visitNarrowed divides a chunk.
const narrowingParts = 8

// visitNarrowed passes c to visit, in parts and without the metrics that have no sample there. With a field for
// each sensor, there are as many metrics as tables, and reading each in each table would cost their product.
// One query finds the metrics that a set of tables has, at the cost of their sum.
func (r *request) visitNarrowed(ctx context.Context, c chunk, times span, visit func(*chunk) error) error {
	if len(c.metrics) <= maxListedMetrics {
		return visit(&c)
	}

	var active []metric
	err := r.task.Select(ctx, c.selectLast(c.metrics, times), nil, func(page *query.Result) error {
		for i, m := range c.metrics {
			if page.Rows > 0 && !page.Columns[i].Nulls.Get(0) {
				active = append(active, m)
			}
		}
		return nil
	})
	if err != nil || len(active) == 0 {
		return err
	}

	c.metrics = active
	if len(active) <= maxListedMetrics || len(c.children) <= maxListedMetrics {
		return visit(&c)
	}

	for names := range slices.Chunk(slices.Sorted(maps.Keys(c.children)), 1+len(c.children)/narrowingParts) {
		part := chunk{c.candidates, map[string]labels.Labels{}, active}
		for _, name := range names {
			part.children[name] = c.children[name]
		}
		if err := r.visitNarrowed(ctx, part, times, visit); err != nil {
			return err
		}
	}
	return nil
}

// readSeries returns the matching series that have points, sorted by their labels. The points are
// computed from the samples within bounds.
func (r *request) readSeries(
	ctx context.Context, matchers []*labels.Matcher, bounds *storage.SelectHints, s route.Sampling,
) ([]promql.Series, error) {
	times := span{bounds.Start, bounds.End}
	var all []tableSeries
	readChunk := func(c *chunk) error {
		s.Tables = slices.Sorted(maps.Keys(c.children))
		for _, m := range c.metrics {
			items := append([]sql.Expr{c.table.time}, m.columnsFor(bounds.Func)...)
			found, err := r.readPoints(ctx, c.table.selectWhere(items, c.during(times)), s)
			if err != nil {
				return err
			}
			for child, points := range found {
				if bounds.Range == 0 {
					points = c.table.markEnds(r.kept.Allocator, points)
				}
				set := c.labelsOf(child, m)
				if err := r.kept.add(ctx, seriesBytes+float64(set.ByteSize())); err != nil {
					return err
				}
				all = append(all, tableSeries{promql.Series{Metric: set, Floats: points}, child})
			}
		}
		return nil
	}

	err := r.visitCandidates(ctx, r.task.SuperTables, r.patterns.resolve(matchers), "", func(c *candidates) error {
		c.omitUnnamedResults()
		if len(c.metrics) == 0 {
			return nil
		}
		return r.visitChunks(ctx, c, allRows, times, readChunk)
	})
	return distinctSeries(all), err
}

// readPoints returns the points of a query's tables by their names.
func (r *request) readPoints(ctx context.Context, q *sql.Select, s route.Sampling) (map[string][]promql.FPoint, error) {
	found := map[string][]promql.FPoint{}
	return found, r.task.Sample(ctx, q, s, func(page *query.Result) error {
		for row := range page.Rows {
			child := page.Columns[0].Value(row).Text
			found[child] = samples.AppendPoints(r.kept.Allocator, found[child], page.Columns[1].Bytes(row))
		}
		return nil
	})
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
	byLabels := func(a, b promql.Series) int { return labels.Compare(a.Metric, b.Metric) }
	if !slices.IsSortedFunc(list, byLabels) {
		slices.SortFunc(list, byLabels)
	}
	return list
}
