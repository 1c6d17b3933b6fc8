package promapi

import (
	"context"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// This file lists the metric names of many super tables with one request to each vgroup. lists.go needs two
// queries for each super table, and a collector's database may have thousands.

// needsOnlyNames reports whether the matchers need no tags, and may select many super tables.
func needsOnlyNames(matchers []matcher) bool {
	return !slices.ContainsFunc(matchers, func(m matcher) bool { return m.Name != model.MetricNameLabel || m.Type == labels.MatchEqual })
}

// addColumnNames adds the matching names of metrics that are named after their columns. It returns the
// super tables that may have further ones.
func (l *textList) addColumnNames(ctx context.Context, matchers []matcher) ([]string, error) {
	times := l.listedTimes()
	namedByTag := map[string]bool{}
	unsearched, err := l.task.FindSamples(ctx, times.from, times.to, func(s *query.SampledTable) error {
		if len(s.Sampled) == 0 {
			return nil
		}
		for _, t := range newTable(s.Name, s.Schema).variants() {
			if t.remoteWrite {
				namedByTag[s.Name] = true
				continue
			}
			for _, m := range t.matchingMetrics(ctx, matchers) {
				if c, ok := m.columns[0].(*sql.Ref); !ok || !slices.Contains(s.Sampled, c.Name) {
					continue
				}
				if err := l.addText(ctx, m.name); err != nil {
					return err
				}
			}
		}
		return nil
	})
	isComplete := func(name string) bool { return !unsearched[name] && !namedByTag[name] }
	return slices.DeleteFunc(slices.Clone(l.task.SuperTables), isComplete), err
}
