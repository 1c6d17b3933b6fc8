package promapi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// This file lists series, label names and label values. The tags of the tables provide them. A list covers
// only the series that have a sample in the request's time range, and only that test reads rows.

// listSeries returns the label sets of the matching series.
func (r *request) listSeries(ctx context.Context) (response, error) {
	if len(r.selectors) == 0 {
		return response{}, fmt.Errorf(`%w "match[]": it is missing`, errParameter)
	}
	var found []labels.Labels
	add := func(set labels.Labels) error {
		found = append(found, set)
		return r.kept.add(ctx, entryBytes+float64(set.ByteSize()))
	}
	err := r.visitSelectors(ctx, func(matchers []matcher) error {
		visit := func(c *candidates) error { return r.visitActive(ctx, c, allRows, add) }
		return r.visitCandidates(ctx, r.task.SuperTables, matchers, "", visit)
	})
	slices.SortFunc(found, labels.Compare)
	return response{data: slices.CompactFunc(found, labels.Equal)}, err
}

// listNames returns the names of the labels of the matching series.
func (r *request) listNames(ctx context.Context) (response, error) {
	l := &textList{request: r, pick: func(l labels.Label) string { return l.Name }, found: map[string]bool{}}
	err := r.visitSelectors(ctx, func(matchers []matcher) error { return l.addAll(ctx, r.task.SuperTables, matchers) })
	return response{data: slices.Sorted(maps.Keys(l.found))}, err
}

// listValues returns the values that a label has in the matching series.
func (r *request) listValues(ctx context.Context, name string) (response, error) {
	l := &textList{request: r, found: map[string]bool{}}
	l.pick = func(label labels.Label) string {
		if label.Name != name {
			return ""
		}
		return label.Value
	}
	err := r.visitSelectors(ctx, func(matchers []matcher) error { return l.addValues(ctx, matchers, name) })
	return response{data: slices.Sorted(maps.Keys(l.found))}, err
}

// textList collects the distinct non-empty results of pick for the labels of series.
type textList struct {
	*request
	pick  func(labels.Label) string
	found map[string]bool
}

// addValues adds the values of a label. The leaders first list one table for each value, which usually
// proves it. Only the other values need all their tables.
func (l *textList) addValues(ctx context.Context, matchers []matcher, name string) (err error) {
	superTables := l.task.SuperTables
	if name == model.MetricNameLabel && needsOnlyNames(matchers) {
		if superTables, err = l.addColumnNames(ctx, matchers); err != nil {
			return err
		}
	}

	unproven := map[string]bool{}
	err = l.visitCandidates(ctx, superTables, matchers, name, func(c *candidates) error {
		if err := l.addFrom(ctx, c); err != nil || c.table.tagHint(name) == nil { // without a hint, no table is omitted
			return err
		}
		b := labels.NewBuilder(labels.EmptyLabels())
		for row := range c.page.Rows {
			c.table.setLabels(b, c.page.Columns, row)
			value := b.Get(name)
			if value == "" || l.found[value] || unproven[value] {
				continue
			}
			unproven[strings.Clone(value)] = true
			if err := l.kept.add(ctx, entryBytes+float64(len(value))); err != nil {
				return err
			}
		}
		return nil
	})
	maps.DeleteFunc(unproven, func(value string, _ bool) bool { return l.found[value] })
	if err != nil || len(unproven) == 0 {
		return err
	}
	isUnproven := matcher{&labels.Matcher{Type: labels.MatchRegexp, Name: name}, &pattern{values: slices.Sorted(maps.Keys(unproven))}}
	return l.addAll(ctx, superTables, append(matchers, isUnproven))
}

// addAll adds the texts of all matching series of superTables.
func (l *textList) addAll(ctx context.Context, superTables []string, matchers []matcher) error {
	return l.visitCandidates(ctx, superTables, matchers, "", func(c *candidates) error { return l.addFrom(ctx, c) })
}

// missing returns the text of a label unless that has been found. Otherwise it returns "".
func (l *textList) missing(label labels.Label) string {
	if text := l.pick(label); text != "" && !l.found[text] {
		return text
	}
	return ""
}

// quotaFactor is by how much each round of addFrom tests more tables than the one before.
const quotaFactor = 16

// addFrom adds the texts of some tables. One series with a sample proves a text, so the first round tests
// one table for each. Further rounds test more tables for the texts that are still missing.
func (l *textList) addFrom(ctx context.Context, c *candidates) error {
	for quota := 1; ; quota *= quotaFactor {
		tables := map[string]int{} // by missing text, the number of tables that have it
		missingName := l.missingName(c.metrics)
		needed := func(b *labels.Builder) (needed bool) {
			count := func(text string) {
				if text != "" {
					tables[text]++
					needed = needed || tables[text] <= quota
				}
			}
			count(missingName)
			b.Range(func(label labels.Label) {
				if text := l.missing(label); text != missingName {
					count(text)
				}
			})
			return needed
		}
		if err := l.visitActive(ctx, c, needed, func(set labels.Labels) error { return l.add(ctx, set) }); err != nil {
			return err
		}
		untested := tables[missingName] > quota && l.missingName(c.metrics) != ""
		for text, n := range tables {
			untested = untested || n > quota && !l.found[text]
		}
		if !untested {
			return nil
		}
	}
}

// missingName returns a missing text that the name of one of the metrics provides, or "". Any table may
// have a sample of that metric.
func (l *textList) missingName(metrics []metric) string {
	for _, m := range metrics {
		if text := l.missing(labels.Label{Name: model.MetricNameLabel, Value: m.name}); text != "" && m.name != "" {
			return text
		}
	}
	return ""
}

// add adds the texts of a series.
func (l *textList) add(ctx context.Context, set labels.Labels) error {
	return set.Validate(func(label labels.Label) error { return l.addText(ctx, l.pick(label)) })
}

// addText adds a text, unless it is empty or has been found.
func (l *textList) addText(ctx context.Context, text string) error {
	if text == "" || l.found[text] {
		return nil
	}
	l.found[strings.Clone(text)] = true
	return l.kept.add(ctx, entryBytes+float64(len(text)))
}

// visitSelectors calls visit for each of the request's selectors, or without matchers if it has none.
func (r *request) visitSelectors(ctx context.Context, visit func([]matcher) error) error {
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
		if err := visit(r.patterns.resolve(matchers)); err != nil {
			return err
		}
	}
	return nil
}

// listedTimes returns the request's time range.
func (r *request) listedTimes() span {
	return span{r.start.UnixMilli(), cmp.Or(r.end, time.Unix(maxSeconds, 0)).UnixMilli()}
}

// maxListedMetrics bounds the metrics in one query of visitActive.
const maxListedMetrics = 64

// visitActive calls visit for the series of the needed tables that have a sample in the request's time range.
func (r *request) visitActive(ctx context.Context, from *candidates, needed rowFilter, visit func(labels.Labels) error) error {
	times := r.listedTimes()
	return r.visitChunks(ctx, from, needed, times, func(c *chunk) error {
		for metrics := range slices.Chunk(c.metrics, maxListedMetrics) {
			if err := r.visitActiveMetrics(ctx, c, metrics, times, visit); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *request) visitActiveMetrics(ctx context.Context, c *chunk, metrics []metric, times span, visit func(labels.Labels) error) error {
	q := c.selectLast(metrics, times, tableName)
	q.GroupBy = []sql.Expr{tableName}
	return r.task.Select(ctx, q, nil, func(page *query.Result) error {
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
}
