package promapi

import (
	"context"
	"math"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/kahansum"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
)

// This file reduces the results of a function to one series for each group of the sum, avg, min or max around it.
// The engine then aggregates groups of one series, which changes no value, and derives labels and annotations as
// usual. It would otherwise pass each point through an iterator, a window and a call.
//
// Invariant: a point has the bits that the engine would compute. The series are added in its order, and with its sum.

// aggregateAround returns the aggregation whose operand is the last node of path, if it can be folded.
func aggregateAround(path []parser.Node) *parser.AggregateExpr {
	if path[len(path)-1].(*parser.Call).Func.Name == "absent_over_time" {
		return nil
	}
	for _, node := range slices.Backward(path[:len(path)-1]) {
		switch n := node.(type) {
		case *parser.ParenExpr:
			continue
		case *parser.AggregateExpr:
			if n.Op == parser.SUM || n.Op == parser.AVG || n.Op == parser.MIN || n.Op == parser.MAX {
				return n
			}
		}
		break
	}
	return nil
}

// foldedStep is the state of a group at one step.
type foldedStep struct{ value, compensation, count float64 }

// fold returns the series of the groups of h.aggregate, each with the labels of its first member. It returns series
// itself if the engine must see all of them.
func (h hint) fold(ctx context.Context, m *alloc.Allocator, series []promql.Series) (_ []promql.Series, err error) {
	defer alloc.Recover(&err)
	scratch := m.Fork(ctx)
	defer scratch.Release()
	groups, points := h.groupsOf(scratch, series)
	stepCount := int((h.Last-h.First)/h.Step + 1)
	if len(groups) == 0 || len(groups) == len(series) || points/len(groups) < stepCount {
		return series, nil
	}

	folded, steps := alloc.Make[promql.Series](m, len(groups)), alloc.Make[foldedStep](scratch, stepCount)
	for g, members := range groups {
		clear(steps)
		for _, i := range members {
			h.add(steps, series[i].Floats)
			if err := cpu.Yield(ctx); err != nil {
				return nil, err
			}
		}
		out := alloc.Make[promql.FPoint](m, stepCount)[:0]
		for k, s := range steps {
			switch op := h.aggregate.Op; {
			case s.count == 0:
				continue
			case op == parser.AVG && (math.IsInf(s.value, 0) || math.IsNaN(s.value)): // the engine changes its method at an overflow
				return series, nil
			case op == parser.AVG:
				s.value = s.value/s.count + s.compensation/s.count
			case op == parser.SUM:
				s.value += s.compensation
			}
			out = append(out, promql.FPoint{T: h.First + int64(k)*h.Step, F: s.value})
		}
		folded[g] = promql.Series{Metric: series[members[0]].Metric, Floats: out}
	}
	return folded, nil
}

// groupsOf returns the indexes of the series in each group, and the number of their points. It returns no groups if
// the series differ in a label that the function removes, because they may then collide.
func (h hint) groupsOf(m *alloc.Allocator, series []promql.Series) (groups [][]int, points int) {
	names, numbers := slices.Sorted(slices.Values(h.aggregate.Grouping)), map[string]int{}
	keyOf := labels.Labels.BytesWithLabels
	if h.aggregate.Without {
		keyOf = labels.Labels.BytesWithoutLabels
	}
	var key []byte
	for i, s := range series {
		for _, label := range [...]string{model.MetricNameLabel, model.MetricTypeLabel, model.MetricUnitLabel} {
			if s.Metric.Get(label) != series[0].Metric.Get(label) {
				return nil, 0
			}
		}
		key = keyOf(s.Metric, key, names...)
		g, ok := numbers[string(key)]
		if !ok {
			g, groups = len(groups), alloc.Append(m, groups, nil)
			alloc.Put(m, numbers, alloc.String(m, key), g)
		}
		groups[g] = alloc.Append(m, groups[g], i)
		points += len(s.Floats)
	}
	return groups, points
}

// add adds the points of one series, which lie at the ends of the windows of h.
func (h hint) add(steps []foldedStep, points []promql.FPoint) {
	op, k, next := h.aggregate.Op, 0, h.First
	for _, p := range points {
		if p.T != next {
			k = int((p.T - h.First) / h.Step)
		}
		switch s := &steps[k]; {
		case s.count == 0:
			s.value = p.F
		case op == parser.SUM || op == parser.AVG:
			s.value, s.compensation = kahansum.Inc(p.F, s.value, s.compensation)
		case math.IsNaN(s.value), op == parser.MIN && p.F < s.value, op == parser.MAX && p.F > s.value:
			s.value = p.F
		}
		steps[k].count++
		k, next = k+1, p.T+h.Step
	}
}
