package promapi

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// storedSeries is the result of every selector: 20 series with 100 distinct values each.
var storedSeries = func() (all []promql.Series) {
	for i := range 20 {
		s := promql.Series{Metric: labels.FromStrings("__name__", "x", "le", fmt.Sprint(i), "job", "pumps")}
		for j := range 100 {
			s.Floats = append(s.Floats, promql.FPoint{T: int64(1000 * j), F: float64(100*i + j)})
		}
		all = append(all, s)
	}
	return all
}()

var errOverBudget = errors.New("over budget")

// runWithin evaluates a range query if its estimate is within a budget. It returns the estimate.
func runWithin(ctx context.Context, text string, budget float64) (float64, error) {
	parsing, err := parseCost(text)
	if err != nil || parsing > budget {
		return 0, errOverBudget
	}
	source := &storage.MockQuerier{SelectMockFunction: func(bool, *storage.SelectHints, ...*labels.Matcher) storage.SeriesSet {
		return &seriesSet{series: storedSeries}
	}}
	q, err := params{query: text, start: time.Unix(0, 0), end: time.Unix(100, 0), step: time.Second}.compile(ctx, source, true)
	if err != nil {
		return 0, err
	}
	statement, selected := q.Statement().(*parser.EvalStmt), map[*labels.Matcher]shape{}
	for _, matchers := range parser.ExtractSelectors(statement.Expr) {
		selected[matchers[0]] = shapeOf(storedSeries)
	}
	evaluation, err := evalCost(statement, selected)
	if err != nil || evaluation > budget {
		return 0, errOverBudget
	}
	return parsing + evaluation, q.Exec(ctx).Err
}

func nest(before, inner, after string, depth int) string {
	return strings.Repeat(before, depth) + inner + strings.Repeat(after, depth)
}

var affordable = []string{
	`histogram_quantile(0.9, sum by (le) (rate(x[1m])))`,
	`x or -x @ 5 unless absent(x)`,
	`topk(scalar(label_replace(vector(1), "a", "b", "", "")), x)`,
	`count_values("v", x)`,
	`count_values("v", x + time())`,
	`x * on () group_left (v) count_values("v", vector(time()))`,
	`x * on (le) group_right (job) max by (le, job) (x)`,
	`last_over_time(vector(time())[1s:5ms])`,
	`last_over_time(x[1m:10ms] @ 50)`,
	`x{a!~"\\pL{100}"}`,
	`x{a!~"(abc|d*){1,900}"}`,
	`x{a!~"` + strings.Repeat(`\\pL.`, 50) + `"}`,
	`label_replace(x, "a", "b", "job", "` + strings.Repeat("(.?)", 300) + `")`,
	nest("label_replace(", "x", `, "job", "$1$1$1$1", "job", "(.*)")`, 6),
	nest("label_join(", "x", `, "job", "-", "job", "job")`, 12),
	nest("abs(", "x", ")", 100),
	nest("absent(", "x", ")", 600),
	`x{a!~"` + strings.Repeat(`[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}|`, 8) + `z"}`,
	`x{a!~"(.{1,30}){1,30}"}`,
	`x{a!~".{1,30}\\Q\\E{1,30}"}`,
}

func TestExpensiveQueriesAreRejected(t *testing.T) {
	for _, text := range []string{
		`last_over_time(vector(1)[100y:1ms])`,
		`max_over_time(max_over_time(vector(time())[1d:1s])[1d:1s])`,
		`max_over_time(quantile_over_time(time(), vector(1)[1d:1s] @ 0)[1d:1s])`,
		`last_over_time(count_values("v", vector(time()))[1d:1s])`,
		`x{a=~"` + strings.Repeat(`\\pL`, 10_000) + `"}`,
		`x{a=~"` + strings.Repeat(`a\x7b1000}`, 3000) + `"}`,
		nest("label_replace(", "vector(1)", `, "a", "x$1$1$1$1", "a", "(.*)")`, 20),
		nest("(", "1", ")", 5000),
	} {
		if _, err := runWithin(t.Context(), text, 1<<30); !errors.Is(err, errOverBudget) {
			t.Errorf("%.80s: got %v", text, err)
		}
	}
}

func FuzzQuery(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, text := range affordable {
		f.Add(text)
	}
	f.Add(`topk(scalar(label_join(x, ("a"), ("b"))), x)`)
	f.Fuzz(func(t *testing.T, text string) { runWithin(t.Context(), text, 2<<20) })
}

func FuzzParams(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("query=1&start=1.5&end=2026-01-01T00:00:00Z&step=1m&limit=3&timeout=0.1")
	f.Add("start=-Inf&end=1e99&step=0.0001")
	f.Fuzz(func(t *testing.T, form string) {
		if p, err := parseParams(form); err == nil {
			p.query = "1"
			p.compile(t.Context(), nil, true)
		}
	})
}

// FuzzMatcher checks that the text of a matcher reaches SQL only as the intended literals.
func FuzzMatcher(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("job", `{"a":1}`)
	f.Add("a'`", "\\' OR 1=1 --\x00\xff\\%")
	metrics := newTable("metrics", route.Schema{
		Columns: []col.Column{{Name: "ts"}, {Name: "v", Type: col.TypeDouble}}, Tags: []col.Column{{Name: "labels", Type: col.TypeJSON}},
	})
	f.Fuzz(func(t *testing.T, name, value string) {
		decodeMembers(labels.NewBuilder(labels.EmptyLabels()), value)
		if value == "" || len(name+value) > maxConditionBytes/4 {
			return
		}
		text := metrics.selectChildren([]matcher{{Matcher: labels.MustNewMatcher(labels.MatchEqual, name, value)}}).String()
		parsed, err := sql.Parse(text)
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		eq := parsed.(*sql.Select).Where.(*sql.Binary)
		if eq.X.(*sql.Binary).Y.(*sql.Literal).Value.Text != name || eq.Y.(*sql.Literal).Value.Text != value {
			t.Errorf("%q = %q became %q", name, value, text)
		}
	})
}
