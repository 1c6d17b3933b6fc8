package promapi

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// Params are the parameters of a request.
type Params struct {
	Query            string
	Selectors        []string
	Time, Start, End time.Time
	Step, Lookback   time.Duration
}

func (p Params) internal() params {
	return params{query: p.Query, selectors: p.Selectors, time: p.Time, start: p.Start, end: p.End, step: p.Step, lookback: p.Lookback}
}

// A Response is an answer before it is encoded.
type Response struct {
	Data        any
	Annotations []string
}

// Answer answers a request of root to the database d.
func Answer(ctx context.Context, engine *query.Engine, endpoint string, p Params) (Response, error) {
	r, result, err := (&handler{engine: engine}).answer(ctx, access.Session{User: "root", Database: "d"}, endpoint, p.internal())
	if err == nil {
		result.Close()
	}
	return Response{r.data, slices.Concat(r.warnings, r.infos)}, err
}

// Evaluate is like Answer, but Prometheus's engine reads and iterates the series with its own code.
func Evaluate(ctx context.Context, within func(from, to int64, m []*labels.Matcher) []promql.Series, endpoint string, p Params) (Response, error) {
	source := &storage.MockQuerier{SelectMockFunction: func(_ bool, h *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
		return &referenceSet{seriesSet{series: within(h.Start, h.End, matchers)}}
	}}
	q, err := p.internal().compile(ctx, source, endpoint == "query_range")
	if err != nil {
		return Response{}, fmt.Errorf("the test has generated an invalid query: %w", err)
	}
	result := q.Exec(ctx)
	warnings, infos := result.Warnings.AsStrings(p.Query, maxAnnotations, maxAnnotations)
	return Response{result.Value, slices.Concat(warnings, infos)}, result.Err
}

type referenceSet struct{ seriesSet }

func (s *referenceSet) At() storage.Series { return promql.NewStorageSeries(s.series[s.next-1]) }

var Parser = promParser
