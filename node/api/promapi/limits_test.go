package promapi

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
)

func TestParameters(t *testing.T) {
	for form, want := range map[string]params{
		"time=1.5&step=0.25&limit=3":                     {time: time.UnixMilli(1500), step: 250 * time.Millisecond, limit: 3},
		"start=1970-01-01T01:00:02.5%2B01:00":            {start: time.UnixMilli(2500)},
		"start=-Inf&end=1e99":                            {start: time.Unix(-maxSeconds, 0), end: time.Unix(maxSeconds, 0)},
		"step=0&timeout=1h30m":                           {timeout: 90 * time.Minute},
		fmt.Sprint("lookback_delta=", int64(maxSeconds)): {lookback: maxSeconds * time.Second},
		strings.Repeat("&", maxParameters) + "a=1":       {},
	} {
		if got, err := parseParams(form); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%.50s: got %+v, %v", form, got, err)
		}
	}
	for _, form := range []string{"time=NaN", "end=noon", "step=-1", fmt.Sprint("step=", int64(maxSeconds)+1), "limit=1.5", "a=%", strings.Repeat("&", maxParameters+1)} {
		if _, err := parseParams(form); !errors.Is(err, errParameter) {
			t.Errorf("%.50s: got %v, want a refusal", form, err)
		}
	}
	for form, valid := range map[string]bool{
		"start=5&end=5&step=1": true, "start=5&end=11005&step=1": true, "start=5&end=11006&step=1": false,
		"start=5&end=4.999&step=1": false, "start=5&end=6&step=0": false, "step=1": false,
	} {
		p, _ := parseParams("query=1&" + form)
		if _, err := p.compile(t.Context(), nil, true); (err == nil) != valid {
			t.Errorf("the range %s: got %v", form, err)
		}
	}
}

func TestEncodedPointsAndLimits(t *testing.T) {
	points := []promql.FPoint{{T: 1500}, {T: -2000, F: 1e-6}, {F: -9e-7}, {F: 9e20}, {F: 1e21}}
	for _, c := range []struct {
		value     any
		limit     int
		want      string
		truncated bool
	}{
		{promql.Matrix{{Floats: points}}, 1, `[{"metric":{},"values":[[1.5,"0"],[-2,"0.000001"],[0,"-9e-07"],[0,"900000000000000000000"],[0,"1e+21"]]}]`, false},
		{[]string{"a", "b"}, 2, `["a","b"]`, false},
		{[]string{"a", "b"}, 1, `["a"]`, true},
	} {
		var text strings.Builder
		e := &encoder{out: bufio.NewWriter(&text), limit: c.limit}
		e.value(c.value)
		if err := e.out.Flush(); err != nil || text.String() != c.want || e.truncated != c.truncated {
			t.Errorf("%+v: got %s, truncated: %t, %v", c, &text, e.truncated, err)
		}
	}
}

func TestKindsOfErrors(t *testing.T) {
	for err, want := range map[error]string{
		errNoPath: "404 not_found", context.DeadlineExceeded: "503 timeout", api.ErrOverloaded: "503 unavailable",
		&outcome.NoMasterError{Group: 2}: "503 unavailable", &outcome.CodedError{Code: errcode.Busy}: "503 unavailable",
	} {
		w := httptest.NewRecorder()
		writeError(w, httptest.NewRequest(http.MethodGet, "/prometheus/", nil), err)
		var body struct{ ErrorType string }
		if json.Unmarshal(w.Body.Bytes(), &body) != nil || fmt.Sprint(w.Code, " ", body.ErrorType) != want {
			t.Errorf("%v: got %d %s, want %s", err, w.Code, w.Body, want)
		}
	}
}

// A matcher that is no condition is still applied, but all tables are listed for it.
func TestMatchersUseTheTagIndex(t *testing.T) {
	columns := []col.Column{{Name: "ts"}, {Name: "v", Type: col.TypeDouble}}
	typed := newTable("s", route.Schema{Columns: columns, Tags: []col.Column{{Name: "n", Type: col.TypeInt}, {Name: "k", Type: col.TypeNChar}, {Name: "f", Type: col.TypeDouble}}})
	withJSON := newTable("s", route.Schema{Columns: columns, Tags: []col.Column{{Name: "j", Type: col.TypeJSON}}})
	remote := newTable("metrics", route.Schema{Columns: columns, Tags: []col.Column{{Name: "labels", Type: col.TypeJSON}}})
	anyOf := func(n int) string {
		return `k=~"` + strings.Join(strings.Split("abcdefghijklmnopq"[:n], ""), "x|") + `x"`
	}
	for _, c := range []struct {
		table    *table
		selector string
		want     int // comparisons
	}{
		{typed, `n="1",k="a",tbname="t"`, 3},
		{typed, `n="a",f="1",k="",k!="a",k=~"a.",k=~"a|",other="a",__name__="s_v"`, 0},
		{typed, anyOf(maxAlternatives), maxAlternatives},
		{typed, anyOf(maxAlternatives + 1), 0},
		{typed, strings.Repeat(`k="a",`, maxConditions+1), maxConditions},
		{typed, `k="` + strings.Repeat("a", maxConditionBytes) + `"`, 0},
		{withJSON, `k="a",n="1",__name__="s_v"`, 1},
		{remote, `k="a",n="1",__name__="up"`, 3},
	} {
		var ps patterns
		text, _ := ps.extract(t.Context(), "{"+c.selector+"}")
		matchers, err := promParser.ParseMetricSelector(text)
		if q := c.table.selectChildren(ps.resolve(matchers)).String(); err != nil || strings.Count(q, " = ") != c.want {
			t.Errorf("%.80s: got %.200s, %v; want %d comparisons", c.selector, q, err, c.want)
		}
	}
}

// The estimate of memory is a product of these bounds. storedSeries has 20 values of le, and one of job.
func TestBoundsOfSeries(t *testing.T) {
	const steps = 3
	for text, want := range map[string]float64{
		`x`: 20, `-x`: 20, `1 + x`: 20, `x + 1`: 20, `x or x`: 40, `x and vector(1)`: 20, `vector(1) unless x`: 1, `scalar(x)`: 1, `absent(x)`: 1,
		`sum(x)`: 1, `sum by (job) (x)`: 1, `sum by (le) (x)`: 20, `sum without (job) (x)`: 20, `topk(1, x)`: 20, `clamp_min(x, 1)`: 20,
		`sum by (job) (sum by (le, job) (x))`:                1,
		`sum by (job) (sum without (le) (x))`:                1,
		`sum by (job) (label_join(x, "a", "", "le"))`:        1,
		`sum by (job) (label_join(x, "job", "", "le"))`:      20,
		`count_values("v", x)`:                               20 * steps,
		`x * on (le) group_left (a) x`:                       20,
		`x * on (job) group_left (a) x`:                      20 * steps,
		`x * on (job) group_left x`:                          20,
		`sum by (job) (x) * ignoring (le) group_right (a) x`: 20,
	} {
		e, err := promParser.ParseExpr(text)
		if err != nil {
			t.Fatal(err)
		}
		estimate := estimator{selected: map[*labels.Matcher]shape{}}
		for _, matchers := range parser.ExtractSelectors(e) {
			estimate.selected[matchers[0]] = shapeOf(storedSeries)
		}
		if got := estimate.visit(e, grid{2000, 1000}).series; got != want {
			t.Errorf("%s: got at most %v series, want %v", text, got, want)
		}
	}
	stored := []promql.Series{{Floats: []promql.FPoint{{T: 0, F: 1}, {T: 10, F: 1}, {T: 11, F: 2}, {T: 20, F: 1}}}}
	if runs, within9, within10 := countRuns(stored), largestWindow(stored, 9*time.Millisecond), largestWindow(stored, 10*time.Millisecond); runs != 3 || within9 != 2 || within10 != 3 {
		t.Errorf("got %v runs, and windows of %v and %v points", runs, within9, within10)
	}
}
