package promapi_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"

	"github.com/tarbitrator/tarbitrator/node/api/promapi"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// TestListsOfShortLivedSeries has many tables for each label value, of which few have a sample in a range.
// The leaders omit most tables, also after new ones have been added to those in their dictionaries.
func TestListsOfShortLivedSeries(t *testing.T) {
	t.Parallel()
	g := generator{rand.New(rand.NewPCG(1, 0))}
	pair := newTestPair(t, "ms", query.Config{})
	var stored memoryStorage
	for round := range 3 {
		statement := []byte("INSERT INTO")
		for range 300 {
			name, n, at := g.oneOf("x", "xy", "y_total", fmt.Sprint("x", round)), fmt.Sprint(g.IntN(25)), g.time().UnixMilli()
			id := fmt.Sprint(len(stored))
			statement = fmt.Appendf(statement, ` m%s USING metrics TAGS ('{"__name__":"%s","id":"%[1]s","n":"%[3]s"}') VALUES (%d,1,NULL)`, id, name, n, at)
			stored = append(stored, promql.Series{Metric: labels.FromStrings("__name__", name, "id", id, "n", n), Floats: []promql.FPoint{{T: at}}})
		}
		pair.execute(t, string(statement))
		slices.SortFunc(stored, func(a, b promql.Series) int { return labels.Compare(a.Metric, b.Metric) })
		for _, selector := range []string{`x`, `{n!=""}`, `{__name__=~"x.+"}`, `{n=~"1.*",id!~".*0"}`, `{__name__=~"(?i)X.*",n=~"1|2"}`} {
			g.checkLists(t, pair, stored, selector)
		}
	}
}

// checkLists compares the lists of labels and series for a random time range.
func (g generator) checkLists(t *testing.T, pair *testPair, stored memoryStorage, selector string) {
	start := g.time()
	end := start.Add(time.Duration(g.millis([]int64{3, 100, 1000}[g.IntN(3)])) * time.Millisecond)
	matchers, _ := promapi.Parser.ParseMetricSelector(selector)
	want := map[string][]string{"series": nil, "labels": nil, "label/__name__/values": nil, "label/n/values": nil, "label/tbname/values": nil}
	for _, s := range stored.within(start.UnixMilli(), end.UnixMilli(), matchers) {
		want["series"] = append(want["series"], s.Metric.String())
		s.Metric.Range(func(l labels.Label) {
			want["labels"] = append(want["labels"], l.Name)
			want["label/"+l.Name+"/values"] = append(want["label/"+l.Name+"/values"], l.Value)
		})
	}
	for endpoint, list := range want {
		if endpoint != "series" {
			slices.Sort(list)
		}
		got, err := pair.request(t.Context(), endpoint, params{Start: start, End: end, Selectors: []string{selector}})
		if list = slices.Compact(list); err != nil || fmt.Sprint(got.Data) != fmt.Sprint(list) {
			t.Fatalf("%s of %s from %v to %v: got %v, %v, want %v", endpoint, selector, start, end, got.Data, err, list)
		}
	}
}

// TestListsTransferFewTables checks that the leaders omit tables by their tags.
func TestListsTransferFewTables(t *testing.T) {
	t.Parallel()
	const tables, padding = 4000, 200
	pair := newTestPair(t, "ms", query.Config{})
	pair.leads = func() bool { return false }
	for first := 0; first < tables; first += 1000 {
		statement := []byte("INSERT INTO")
		for i := first; i < first+1000; i++ {
			statement = fmt.Appendf(statement, ` m%d USING metrics TAGS ('{"__name__":"x%d","a":"%s"}') VALUES (1,1,NULL)`, i, i%5, strings.Repeat("a", padding))
		}
		pair.execute(t, string(statement))
	}
	for selector, want := range map[string]string{`{a!=""}`: "[x0 x1 x2 x3 x4]", `{__name__=~"y.*"}`: "[]"} {
		endpoint := "label/__name__/values"
		if want == "[]" {
			endpoint = "series"
		}
		pair.sentBytes.Store(0)
		got, err := pair.request(t.Context(), endpoint, params{Selectors: []string{selector}})
		if sent := pair.sentBytes.Load(); err != nil || fmt.Sprint(got.Data) != want || sent > 40*padding {
			t.Errorf("%s: got %v, %v, for which the peer sent %d bytes", selector, got.Data, err, sent)
		}
	}
}

// With a field for each sensor, a request must not read each metric in each table.
func TestFieldPerSensor(t *testing.T) {
	t.Parallel()
	sample.SkipBulk(t)
	const sensors = 600
	pair := newTestPair(t, "ms", query.Config{})
	pair.leads = func() bool { return false }
	create, insert := []byte("CREATE STABLE opcua (ts TIMESTAMP, unused DOUBLE"), []byte("INSERT INTO")
	var names, ids []string
	for i := range sensors {
		create = fmt.Appendf(create, ", c%04d DOUBLE", i)
		insert = fmt.Appendf(insert, " t_%032x USING opcua TAGS ('n%04[1]d') (ts, c%04[1]d) VALUES (1000, %[1]d)", i)
		names, ids = append(names, fmt.Sprintf("opcua_c%04d", i)), append(ids, fmt.Sprintf("n%04d", i))
	}
	pair.execute(t, string(create)+") TAGS (id VARCHAR(8))")
	pair.execute(t, string(insert))
	for _, c := range []struct{ endpoint, selector, want string }{
		{"label/__name__/values", `{id!=""}`, fmt.Sprint(names)},
		{"label/id/values", `{id!=""}`, fmt.Sprint(ids)},
		{"series", `{id=~"n000[57]"}`, `[{__name__="opcua_c0005", id="n0005"} {__name__="opcua_c0007", id="n0007"}]`},
	} {
		pair.sentBytes.Store(0)
		got, err := pair.request(t.Context(), c.endpoint, params{Selectors: []string{c.selector}})
		if err != nil || fmt.Sprint(got.Data) != c.want {
			t.Fatalf("%s: got %.200s, %v", c.endpoint, fmt.Sprint(got.Data), err)
		}
		if sent := pair.sentBytes.Load(); sent > 8*sensors*sensors {
			t.Errorf("%s: the peer sent %d KiB, more than a number for each metric in each table", c.endpoint, sent>>10)
		}
	}
}
