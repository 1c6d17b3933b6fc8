package promapi_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/api/promapi"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

var seeds = flag.Uint64("seeds", 6, "the number of databases in TestHintedReadsMatchUnhinted")

// TestHintedReadsMatchUnhinted runs random queries on random samples. Each answer must have the same
// bits and annotations as that of the engine on all samples, which the test keeps in memory.
func TestHintedReadsMatchUnhinted(t *testing.T) {
	t.Parallel()
	for _, seed := range sample.Of(t, 0, *seeds) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			g := generator{rand.New(rand.NewPCG(seed, 0))}
			config := query.Config{}
			if seed%3 == 1 {
				config.PageDuration = time.Nanosecond // a page ends wherever it can
			}
			precision := []string{"ms", "ns"}[seed%2]
			pair := newTestPair(t, precision, config)
			stored := g.fill(t, pair, precision)
			withPoints := 0
			const queries = 200
			for range queries {
				endpoint, p := g.request()
				got, want := describe(pair.request(t.Context(), endpoint, p)), describe(promapi.Evaluate(t.Context(), stored.within, endpoint, p))
				if got != want {
					t.Fatalf("%s %s at %v, from %v to %v by %v, lookback %v:\ngot  %.2000s\nwant %.2000s",
						endpoint, p.Query, p.Time, p.Start, p.End, p.Step, p.Lookback, got, want)
				}
				if strings.Contains(got, "@") {
					withPoints++
				}
			}
			if withPoints < queries/2 {
				t.Errorf("only %d answers have points", withPoints)
			}
			if config.PageDuration != 0 { // lists would take a page for each row
				return
			}
			for range 20 {
				g.checkLists(t, pair, stored, g.oneOf(g.selector(), `{n!=""}`))
			}
		})
	}
}

// describe formats an answer without loss, except for the payload of NaN.
func describe(r promapi.Response, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	if v, ok := r.Data.(promql.Vector); ok { // the order after a subquery is random
		slices.SortFunc(v, func(a, b promql.Sample) int { return labels.Compare(a.Metric, b.Metric) })
	}
	if m, ok := r.Data.(promql.Matrix); ok {
		sort.Sort(m)
	}
	return fmt.Sprint(r.Data, slices.Sorted(slices.Values(r.Annotations)))
}

// memoryStorage holds series, sorted by their labels.
type memoryStorage []promql.Series

// within returns the matching series that have samples from one time to another, with only these samples.
func (m memoryStorage) within(from, to int64, matchers []*labels.Matcher) (found []promql.Series) {
	for _, s := range m {
		s.Floats = slices.DeleteFunc(slices.Clone(s.Floats), func(p promql.FPoint) bool { return p.T < from || p.T > to })
		rejects := func(m *labels.Matcher) bool { return !m.Matches(s.Metric.Get(m.Name)) }
		if len(s.Floats) > 0 && !slices.ContainsFunc(matchers, rejects) {
			found = append(found, s)
		}
	}
	return found
}

// generator makes samples and queries. Most times are whole seconds, so that samples often lie on the
// edges of windows. They are on both sides of 1970.
type generator struct{ *rand.Rand }

func (g generator) oneOf(texts ...string) string { return texts[g.IntN(len(texts))] }

func (g generator) millis(maxSeconds int64) int64 {
	return 1000*g.Int64N(maxSeconds) + []int64{0, 0, 0, 0, 1, 999}[g.IntN(6)]
}

func (g generator) time() time.Time { return time.UnixMilli(g.millis(1200) - 600_000) }

func (g generator) duration(maxSeconds int64) string {
	return fmt.Sprint(1000+g.millis(maxSeconds), "ms")
}

// fill writes series as remote write does, and as columns of several types.
func (g generator) fill(t *testing.T, pair *testPair, precision string) (stored memoryStorage) {
	pair.execute(t, "CREATE STABLE s (ts TIMESTAMP, i INT, u BIGINT UNSIGNED) TAGS (n INT)")
	for n := range 5 {
		name, counter := []string{"x", "y_total"}[n%2], 0.0
		into := fmt.Sprintf(`m%d USING metrics TAGS ('{"__name__":"%s","n":"%d"}')`, n, name, n/2)
		points := g.insert(t, pair, precision, into, 1, func() (string, []*float64) {
			if counter += 100*g.Float64() - 3; g.IntN(50) == 0 {
				counter = g.Float64()
			}
			if g.IntN(25) > 0 {
				return fmt.Sprint(counter, ",NULL"), []*float64{new(counter)}
			}
			bits := []uint64{value.StaleNaN, value.StaleNaN, value.StaleNaN, value.NormalNaN, math.Float64bits(math.Inf(1))}[g.IntN(5)]
			return fmt.Sprint("NULL,", bits), []*float64{new(math.Float64frombits(bits))}
		})
		stored = append(stored, promql.Series{Metric: labels.FromStrings("__name__", name, "n", fmt.Sprint(n/2)), Floats: points[0]})
	}
	for n := range 4 {
		child := fmt.Sprint("c", n)
		points := g.insert(t, pair, precision, fmt.Sprintf("%s USING s TAGS (%d)", child, n/3), 2, func() (string, []*float64) {
			if i := g.IntN(9) - 4; n < 2 || g.IntN(200) > 0 {
				return fmt.Sprint(i, ",NULL"), []*float64{new(float64(i)), nil}
			}
			u := g.Uint64()
			return fmt.Sprint("NULL,", u), []*float64{nil, new(float64(u))}
		})
		for i, name := range []string{"s_i", "s_u"} {
			stored = append(stored, promql.Series{Metric: labels.FromStrings("__name__", name, "n", fmt.Sprint(n/3), "tbname", child), Floats: points[i]})
		}
	}
	slices.SortFunc(stored, func(a, b promql.Series) int { return labels.Compare(a.Metric, b.Metric) })
	return stored
}

// insert writes rows in several blocks, with gaps. It returns the samples of each of the row's metrics.
func (g generator) insert(t *testing.T, pair *testPair, precision, into string, metrics int, row func() (string, []*float64)) [][]promql.FPoint {
	points := make([][]promql.FPoint, metrics)
	now := g.millis(300) - 700_000
	for range 6 {
		var statement strings.Builder
		for range 10 + g.IntN(200) {
			now += 1 + (g.millis(3)+999)%3000
			timestamps := []int64{now}
			if precision == "ns" {
				timestamps = []int64{now * 1e6, now*1e6 + 999_999}[g.IntN(2):]
			}
			for _, timestamp := range timestamps {
				text, values := row()
				fmt.Fprintf(&statement, "(%d,%s)", timestamp, text)
				for i, v := range values {
					if v != nil {
						points[i] = slices.DeleteFunc(points[i], func(p promql.FPoint) bool { return p.T == now })
						points[i] = append(points[i], promql.FPoint{T: now, F: *v})
					}
				}
			}
		}
		pair.execute(t, "INSERT INTO "+into+" VALUES "+statement.String())
		now = now/1000*1000 + 1000 + int64(g.IntN(2))*g.millis(200)
	}
	return points
}

func (g generator) request() (endpoint string, p params) {
	p = params{Query: g.vector(3), Time: g.time(), Start: g.time()}
	p.Lookback = []time.Duration{0, time.Second, 20 * time.Second}[g.IntN(3)]
	switch g.IntN(10) {
	case 0:
		p.Query = g.matrix(2)
		return "query", p
	case 1, 2:
		return "query", p
	}
	p.Step = time.Duration(500+g.millis([]int64{3, 30, 400}[g.IntN(3)])) * time.Millisecond
	p.End = p.Start.Add(time.Duration(g.Float64() * 30 * float64(p.Step))).Truncate(time.Millisecond)
	return "query_range", p
}

func (g generator) selector() string {
	return g.oneOf("x", "x", "y_total", `x{n="1"}`, `y_total{n!="1"}`, "s_i", "s_u", `{n="0"}`, `{n="2"}`)
}

func (g generator) modifiers() (text string) {
	if g.IntN(3) == 0 {
		text += " offset " + g.oneOf("", "-") + g.duration(100)
	}
	if g.IntN(6) == 0 {
		text += " @ " + g.oneOf("start()", "end()", fmt.Sprint(float64(g.time().UnixMilli())/1000))
	}
	return text
}

func (g generator) matrix(depth int) string {
	if depth > 0 && g.IntN(3) == 0 {
		return "(" + g.vector(depth-1) + ")[" + g.duration(200) + ":" + g.oneOf("", "7s", g.duration(60)) + "]" + g.modifiers()
	}
	return g.selector() + "[" + g.duration([]int64{3, 30, 400}[g.IntN(3)]) + "]" + g.modifiers()
}

// windowFunctions are those whose only argument is a range vector.
var windowFunctions = slices.DeleteFunc(slices.Sorted(maps.Keys(parser.Functions)), func(name string) bool {
	f := parser.Functions[name]
	return f.Experimental || !slices.Equal(f.ArgTypes, []parser.ValueType{parser.ValueTypeMatrix})
})

func (g generator) vector(depth int) string {
	switch kind := g.IntN(20); {
	case kind < 3:
		return g.selector() + g.modifiers()
	case kind == 3:
		return "timestamp(" + g.selector() + g.modifiers() + ")"
	case kind == 4:
		return "quantile_over_time(" + g.oneOf("0.3", "0.5 * (0.5)", "1 - 0.2", "2", "(time() % 7) ^ 2 / 50") + ", " + g.matrix(depth) + ")"
	case kind == 5:
		return "predict_linear(" + g.matrix(depth) + ", " + g.oneOf("60", "4 * 3600", "time()") + ")"
	case kind == 6 && depth > 0:
		return "count(" + g.vector(depth-1) + ") or " + g.vector(depth-1)
	case kind == 7 && depth > 0: // the engine does not preprocess the parameter of an aggregation
		return "quantile(scalar(count(" + g.vector(depth-1) + ")) / 20, " + g.vector(depth-1) + ")"
	case kind == 8:
		window := g.selector() + "[" + g.duration(100) + "] " + g.oneOf("anchored", "smoothed")
		return g.oneOf("rate("+window+")", g.selector()+" smoothed")
	case kind >= 15: // see fold.go
		aggregate := g.oneOf("sum", "avg", "min", "max") + g.oneOf("", " by (n)", " without (n)", " by (__name__)")
		return aggregate + "(" + g.oneOf("rate", g.oneOf(windowFunctions...)) + "(" + g.matrix(0) + "))"
	}
	return g.oneOf(windowFunctions...) + "(" + g.matrix(depth) + ")"
}

// TestLongRangeNeedsLittleMemory charts more samples than the budget can hold, or the leaders should send.
func TestLongRangeNeedsLittleMemory(t *testing.T) {
	t.Parallel()
	sample.SkipBulk(t)
	const days, perDay = 60, 8640
	pair := newTestPair(t, "ms", query.Config{Memory: 8 << 20})
	pair.execute(t, `CREATE TABLE m USING metrics TAGS ('{"__name__":"level"}')`)
	for day := range days {
		statement := []byte("INSERT INTO m (ts, v) VALUES ")
		for i := range perDay {
			statement = fmt.Appendf(statement, "(%d,%d)", 10_000*(day*perDay+i+1), day)
		}
		pair.execute(t, string(statement))
	}
	pair.sentBytes.Store(0)
	for _, text := range []string{"level", "avg_over_time(level[1d])", "max_over_time(level[1d:1h])"} {
		const day = 24 * time.Hour
		p := params{Query: text, Start: time.Unix(0, 0).Add(day), End: time.Unix(0, 0).Add(days * day), Step: day}
		answer, err := pair.request(t.Context(), "query_range", p)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if points := answer.Data.(promql.Matrix)[0].Floats; len(points) != days || points[days-1].F != days-1 {
			t.Errorf("%s: got %v", text, points)
		}
	}
	if sent := pair.sentBytes.Load(); sent > 64<<10 {
		t.Errorf("the leaders sent %d bytes", sent)
	}
}

// TestOneBarrierForEachVgroup checks that the statements of a request share their read barriers, and that
// two requests do not. On a host that has stopped, only a barrier that was passed before succeeds.
func TestOneBarrierForEachVgroup(t *testing.T) {
	t.Parallel()
	pair := newTestPair(t, "ms", query.Config{})
	pair.leads = func() bool { return true }
	contextOf := func(run func(context.Context, *query.Task) error) (kept context.Context) {
		result, err := pair.coordinator.RunUnboundTask(t.Context(), rootSession, "", func(ctx context.Context, task *query.Task) error {
			kept = context.WithoutCancel(ctx)
			return run(ctx, task)
		})
		vtest.Must(t, err)
		result.Close()
		return kept
	}
	all, err := sql.Parse("SELECT v FROM metrics")
	vtest.Must(t, err)
	first := contextOf(func(ctx context.Context, task *query.Task) error {
		return task.Select(ctx, all.(*sql.Select), nil, func(*query.Result) error { return nil })
	})
	second := contextOf(func(context.Context, *query.Task) error { return nil })
	vnodes := pair.vnodes()
	pair.host.Hosts[0].Stop()
	for _, v := range vnodes {
		if same, next := v.Read(first), v.Read(second); same != nil || next == nil {
			t.Errorf("got %v in the request that has read and %v in the next, want only the latter to need a barrier", same, next)
		}
	}
}

// TestOverlappingWindowsAreRefusedEarly has a subquery that turns two samples into a million points for
// each series. It must be refused before the leaders have filled the memory with them.
func TestOverlappingWindowsAreRefusedEarly(t *testing.T) {
	t.Parallel()
	pair := newTestPair(t, "ms", query.Config{Memory: 64 << 20})
	pair.leads = func() bool { return false }
	for i := range 8 {
		pair.execute(t, fmt.Sprintf(`INSERT INTO m%d USING metrics TAGS ('{"__name__":"x","i":"%[1]d"}') VALUES (1000,1,NULL) (2000,2,NULL)`, i))
	}
	pair.sentBytes.Store(0)
	_, err := pair.request(t.Context(), "query", params{Query: "max_over_time(rate(x[1y])[10d:1s])", Time: time.Unix(10*24*3600, 0)})
	if sent := pair.sentBytes.Load(); err == nil || !strings.Contains(err.Error(), "statementMemory") || sent > 64<<10 {
		t.Errorf("got %v after the peer had sent %d bytes, want an early refusal for lack of memory", err, sent)
	}
}
