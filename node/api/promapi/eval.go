package promapi

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/tarbitrator/tarbitrator/node/query/samples"
)

// This file connects Prometheus's engine to a request.

// These are the defaults of Prometheus.
const (
	maxSteps       = 11_000
	maxSamples     = 50_000_000
	maxAnnotations = 10
	subqueryStep   = time.Minute
)

// promParser rejects experimental syntax, whose memory cost.go does not estimate.
var promParser = parser.NewParser(parser.Options{})

var promEngine = sync.OnceValue(func() *promql.Engine {
	yieldInEngine()
	installFunctions()
	return promql.NewEngine(promql.EngineOpts{
		Parser: promParser, MaxSamples: maxSamples, EnableAtModifier: true, EnableNegativeOffset: true,
		Timeout:                  math.MaxInt64, // the task has a timeout
		NoStepSubqueryIntervalFn: func(int64) int64 { return subqueryStep.Milliseconds() },
	})
})

// evaluate answers an instant query or a range query.
func (r *request) evaluate(ctx context.Context, isRange bool) (response, error) {
	if err := r.prepareParsing(ctx, &r.query); err != nil {
		return response{}, err
	}

	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	source := &querier{LabelQuerier: storage.NoopQuerier(), ctx: ctx, request: r, fail: fail, selected: map[*labels.Matcher]shape{}}
	// q is not closed, because that would recycle the result before it is sent.
	q, err := r.compile(ctx, source, isRange)
	if err != nil {
		return response{}, fmt.Errorf("%w: %w", errParameter, err)
	}

	source.statement = q.Statement().(*parser.EvalStmt)
	if source.calls, err = findCalls(ctx, source.statement.Expr, &r.patterns); err != nil {
		return response{}, err
	}
	defer source.calls.unregister()
	if err := r.extendLookback(ctx, source.statement); err != nil {
		return response{}, err
	}

	source.hints = findHints(source.statement)
	source.unread = len(parser.ExtractSelectors(source.statement.Expr))
	if err := source.reserveOnceRead(ctx); err != nil {
		return response{}, err
	}

	result := q.Exec(ctx)
	if err := cmp.Or(context.Cause(ctx), result.Err); err != nil {
		return response{}, err
	}
	warnings, infos := result.Warnings.AsStrings(r.query, maxAnnotations, maxAnnotations)
	return response{string(result.Value.Type()), result.Value, warnings, infos}, nil
}

func (p params) compile(ctx context.Context, source storage.Querier, isRange bool) (promql.Query, error) {
	from := storage.QueryableFunc(func(_, _ int64) (storage.Querier, error) { return source, nil })
	options := promql.NewPrometheusQueryOpts(false, p.lookback, nil)
	switch span := p.end.UnixMilli() - p.start.UnixMilli(); {
	case !isRange:
		return promEngine().NewInstantQuery(ctx, from, options, p.query, cmp.Or(p.time, time.Now()))
	case p.start.IsZero() || span < 0 || p.step <= 0 || span/p.step.Milliseconds() > maxSteps:
		return nil, fmt.Errorf("a range query needs start, end and step, with 0 to %d steps from start to end", maxSteps)
	}
	return promEngine().NewRangeQuery(ctx, from, options, p.query, p.start, p.end, p.step)
}

// querier is the engine's storage for one statement. The engine calls Select once for each selector
// before it evaluates anything, so the last call can reserve the memory for the evaluation.
type querier struct {
	storage.LabelQuerier // unused

	ctx       context.Context //nolint:containedctx // for reads, which must not use a yieldingContext
	request   *request
	statement *parser.EvalStmt
	calls     calls
	hints     map[*labels.Matcher]hint
	fail      context.CancelCauseFunc
	unread    int                       // the number of calls of Select to come
	selected  map[*labels.Matcher]shape // by the selector's first matcher
}

// Select implements storage.Querier.
func (q *querier) Select(_ context.Context, _ bool, bounds *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	h, ok := q.hints[matchers[0]]
	if !ok {
		h.Sampling = samples.All(bounds.Start, bounds.End)
	}
	if h.window != nil { // each window now has only the function's result, which installFunctions passes on
		h.window.Range = time.Millisecond
	}
	series, err := q.request.readSeries(q.ctx, matchers, bounds, h.Sampling)
	if err == nil && h.aggregate != nil {
		series, err = h.fold(q.ctx, q.request.kept.Allocator, series)
	}
	if err == nil {
		q.selected[matchers[0]] = shapeOf(series)
		q.unread--
		err = q.reserveOnceRead(q.ctx)
	}
	if err != nil {
		q.fail(err) // otherwise the engine would first evaluate other operands
		return storage.ErrSeriesSet(err)
	}
	return &seriesSet{series: series, computed: h.window != nil}
}

// reserveOnceRead reserves the memory for the evaluation if all selectors have been read.
func (q *querier) reserveOnceRead(ctx context.Context) error {
	if q.unread > 0 {
		return nil
	}
	bytes, err := evalCost(q.statement, q.selected)
	if err != nil {
		return err
	}
	q.calls.register() // after evalCost, which needs the original names
	return q.request.kept.add(ctx, bytes)
}
