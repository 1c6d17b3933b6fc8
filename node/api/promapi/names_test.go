package promapi_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	testseeds "github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// fillMeasurements creates super tables of each kind, in which most cells are NULL.
func (g generator) fillMeasurements(t *testing.T, pair *testPair, unitsPerMilli int64) {
	for i, definition := range []string{
		"a DOUBLE, b BOOL, c INT) TAGS (n VARCHAR(32)", "a DOUBLE, b VARCHAR(4), c INT) TAGS (n VARCHAR(32)",
		"a DOUBLE, b INT, c INT) TAGS (__name__ VARCHAR(32)", "a DOUBLE, b INT, c INT) TAGS (labels JSON",
		"a DOUBLE, b INT, c INT, _end TIMESTAMP, _n BIGINT) TAGS (n VARCHAR(32)",
		"a DOUBLE, b INT, c INT, _end TIMESTAMP, _n BIGINT) TAGS (labels JSON",
	} {
		pair.execute(t, fmt.Sprintf("CREATE STABLE s%d (ts TIMESTAMP, %s)", i, definition))
		insert := []byte("INSERT INTO")
		for child := range []int{400, 1, 5}[i%3] { // a leader does not search 400 tables
			insert = fmt.Appendf(insert, ` s%d_%d USING s%[1]d TAGS ('{"__name__":"x%[3]d"}') (ts, a, b, c) VALUES`, i, child, child%3)
			for range 1 + g.IntN(40)/(1+child) {
				cell := func(oneIn int) string { return []string{"1", "NULL"}[min(1, g.IntN(oneIn))] }
				insert = fmt.Appendf(insert, " (%d, %s, %s, %s)", g.time().UnixMilli()*unitsPerMilli, cell(2), cell(10), cell(100))
			}
		}
		pair.execute(t, string(insert))
	}
	pair.execute(t, `INSERT INTO m USING metrics TAGS ('{"__name__":"y"}') VALUES (0, 1, NULL)`)
	pair.execute(t, "DELETE FROM s2 WHERE ts >= 0 AND ts < '1970-01-01T00:05:00Z'")
}

// A matcher of another label makes a request query each super table, so that is the oracle.
func TestMetricNamesAgreeWithQueries(t *testing.T) {
	t.Parallel()
	g := generator{rand.New(rand.NewPCG(testseeds.For(t), 0))}
	for _, precision := range []string{"ms", "ns"} {
		pair := newTestPair(t, precision, query.Config{PageBytes: 200})
		g.fillMeasurements(t, pair, map[string]int64{"ms": 1, "ns": 1e6}[precision])
		for range 30 {
			p := params{Start: g.time()}
			p.End = p.Start.Add(time.Duration(g.millis([]int64{3, 100, 1000}[g.IntN(3)])) * time.Millisecond)
			names := func(selector string) string {
				p.Selectors = []string{selector}
				got, err := pair.request(t.Context(), "label/__name__/values", p)
				if err != nil {
					t.Fatal(err)
				}
				return fmt.Sprint(got.Data)
			}
			matchers := g.oneOf(`__name__=~".+"`, `__name__!=""`, `__name__=~".*_[bc]"`, `__name__=~"[sx].*",__name__!="s0_a"`)
			if got, want := names("{"+matchers+"}"), names("{"+matchers+`,absent=""}`); got != want {
				t.Fatalf("%s from %v to %v in %s: got %s, want %s", matchers, p.Start, p.End, precision, got, want)
			}
		}
	}
}

func TestMetricNamesNeedFewRequests(t *testing.T) {
	t.Parallel()
	const measurements = 12
	pair := newTestPair(t, "ms", query.Config{})
	pair.leads = func() bool { return false }
	var want []string
	for i := range measurements {
		pair.execute(t, fmt.Sprintf("CREATE STABLE s%02d (ts TIMESTAMP, v INT, unused INT) TAGS (n INT)", i))
		pair.execute(t, fmt.Sprintf("INSERT INTO c%d USING s%02[1]d TAGS (1) VALUES (1, 1, NULL)", i))
		want = append(want, fmt.Sprintf("s%02d_v", i))
	}

	serve := pair.peer[route.MethodPage]
	pair.calls.Store(0)
	pair.peer[route.MethodPage] = func(ctx context.Context, from id.UUID, g id.Group, body []byte) ([]byte, error) {
		pair.calls.Add(1)
		return serve(ctx, from, g, body)
	}
	got, err := pair.request(t.Context(), "label/__name__/values", params{})
	if pages := pair.calls.Load(); err != nil || fmt.Sprint(got.Data) != fmt.Sprint(want) || pages > measurements {
		t.Errorf("got %v, %v from %d pages", got.Data, err, pages)
	}
}
