package query

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// Each subquery has the columns t, k and x. Nothing is pushed past a LIMIT, which gives the expected result.
func TestPushdownKeepsResult(t *testing.T) {
	t.Parallel()
	_, e := newHostPair(t, 0, 0)
	fillRandomly(t, e, rand.New(rand.NewPCG(1, 2)), 5, 60)
	run(t, e, "CREATE TABLE zeros (ts TIMESTAMP, n INT, f DOUBLE)")
	run(t, e, fmt.Sprintf("INSERT INTO zeros VALUES (%d, 1, 0.0) (%d, 1, -0.0) (%d, 1, -0.0)", start, start+1, start+2))
	expand := strings.NewReplacer("@0", fmt.Sprint(start), "@1", fmt.Sprint(start+13), "@2", fmt.Sprint(start+41)).Replace
	for _, subquery := range []string{
		"SELECT ts t, site k, v x FROM st",
		"SELECT ts t, site k, v + 1 x FROM st WHERE s > 's0' ORDER BY s, tbname, ts DESC",
		"SELECT ts t, site k, v x FROM st ORDER BY ts, tbname LIMIT 40",
		"SELECT ts t, site k, v x FROM st PARTITION BY site LIMIT 9",
		"SELECT ts t, site k, v x FROM st PARTITION BY site SLIMIT 1",
		"SELECT ts t, site k, RAND(1) * 20 x FROM (SELECT * FROM st)",
		"SELECT DISTINCT _qstart t, site k, site x FROM st WHERE ts > @0",
		"SELECT DISTINCT _qstart t, n k, f x FROM zeros",
		"SELECT MAX(ts) t, COUNT(*) k, f x FROM zeros GROUP BY f",
		"SELECT ts t, site k, MAX(v) x FROM st",
		"SELECT MAX(ts) t, site k, COUNT(*) x FROM st GROUP BY tbname",
		"SELECT MAX(ts) t, site k, v x FROM st GROUP BY site, v",
		"SELECT MAX(ts) t, site k, v x FROM st PARTITION BY site GROUP BY v LIMIT 4",
		"SELECT ts t, site k, DIFF(v) x FROM st PARTITION BY tbname",
		"SELECT ts t, v k, CSUM(v) x FROM r1",
		"SELECT _irowts t, site k, INTERP(v) x FROM st PARTITION BY tbname RANGE(@0, @2) EVERY(4a) FILL(PREV)",
		"SELECT _wstart t, site k, SUM(v) x FROM st PARTITION BY site INTERVAL(10a)",
		"SELECT _wstart t, site k, SUM(v) x FROM st PARTITION BY site INTERVAL(10a) LIMIT 3",
		"SELECT _wstart t, site k, SUM(v) x FROM (SELECT * FROM st) PARTITION BY site INTERVAL(12a) SLIDING(5a)",
		"SELECT _wstart t, site k, SUM(v) x FROM st WHERE ts >= @0 + 3a PARTITION BY site INTERVAL(7a, AUTO)",
		"SELECT ts t, COUNT(*) k, CAST(_wstart AS BIGINT) x FROM st WHERE ts >= @0 PARTITION BY ts INTERVAL(7a, AUTO)",
		"SELECT _wstart t, site k, SUM(INCREASE(v)) x FROM st WHERE ts <= @2 PARTITION BY site INTERVAL(3a)",
		"SELECT _wstart t, site k, HELD_MAX(v, 9a) x FROM st PARTITION BY site, tbname INTERVAL(2a)",
		"SELECT _wstart t, 1 k, SUM(HELD_MAX(v, 2a)) x FROM st INTERVAL(1a) HAVING SUM(HELD_MAX(v, 2a)) > 9",
		"SELECT _wstart t, 1 k, SUM(v) x FROM st INTERVAL(2a) ORDER BY _wstart DESC",
		"SELECT _wstart t, site k, TWA(v) x FROM st PARTITION BY tbname INTERVAL(10a)",
		"SELECT _wstart t, site k, CAST(PREV_TS(v) AS BIGINT) x FROM st PARTITION BY site INTERVAL(10a)",
		"SELECT _wstart t, site k, MAX(v) x FROM st WHERE ts BETWEEN @0 AND @2 PARTITION BY tbname INTERVAL(1a) FILL(PREV)",
		"SELECT _wstart t, site k, COUNT(*) x FROM st PARTITION BY site SESSION(ts, 1a)",
		"SELECT _wstart t, v k, COUNT(*) x FROM r1 STATE_WINDOW(v)",
		"SELECT a.ts t, a.site k, b.v x FROM r1 a LEFT JOIN r2 b ON a.ts = b.ts",
		"SELECT b.ts t, a.v k, b.v x FROM r1 a FULL JOIN (SELECT * FROM r2) b ON a.ts = b.ts",
		"SELECT ts t, site k, v x FROM r1 UNION ALL SELECT ts, site, s FROM r2",
		"SELECT ts t, site k, v x FROM r1 UNION SELECT ts, site, v FROM st UNION ALL SELECT MAX(ts), 1, SUM(v) FROM r2 INTERVAL(9a)",
		"SELECT ts t, site k, v x FROM r1 UNION ALL SELECT ts, site, v FROM r2 ORDER BY x, k, t LIMIT 20",
		"SELECT _qstart t, n k, f x FROM zeros UNION SELECT _qstart, n, f FROM zeros",
	} {
		for _, outer := range []string{
			"SELECT * FROM %s WHERE k = 1",
			"SELECT x FROM %s WHERE t >= @1 AND t <= @2 AND k <> 0",
			"SELECT k, x FROM %s WHERE t IN (@0, @1, @2) OR t IS NULL",
			"SELECT t FROM %s WHERE x > '10'",
			"SELECT k FROM %s WHERE x IS NULL OR CAST(x AS VARCHAR(9)) = '-0'",
			"SELECT t FROM %s WHERE k = 1 AND RAND(2) < 0.5",
			"SELECT COUNT(*) FROM %s",
			"SELECT * FROM %s LIMIT 5 OFFSET 9",
			"SELECT * FROM %s ORDER BY t LIMIT 3 OFFSET 4",
			"SELECT * FROM %s ORDER BY t DESC LIMIT 3",
			"SELECT * FROM %s ORDER BY x LIMIT 3",
			"SELECT * FROM %s PARTITION BY k LIMIT 2",
		} {
			statement := expand(fmt.Sprintf(outer, "("+subquery+")"))
			want := run(t, e, expand(fmt.Sprintf(outer, "(SELECT * FROM ("+subquery+") LIMIT 1000000)")))
			if got := run(t, e, statement); !slices.Equal(got, want) {
				t.Errorf("%s:\n got %q\nwant %q", statement, got, want)
			}
		}
	}
}

// A page may end after any row, because of its size or its duration, without changing the result.
func TestResultDoesNotDependOnPages(t *testing.T) {
	t.Parallel()
	_, e := newHostPair(t, 0, 0)
	fillRandomly(t, e, rand.New(rand.NewPCG(seeds.For(t), 0)), 14, 300)
	whole := e.config
	for _, statement := range sample.From(t, pagedQueries) {
		e.config.PageBytes, e.config.PageDuration = whole.PageBytes, whole.PageDuration
		want := run(t, e, statement)
		for _, c := range []Config{{PageBytes: 100, PageDuration: time.Hour}, {PageBytes: 3000, PageDuration: time.Hour}, {PageBytes: whole.PageBytes, PageDuration: 1}} {
			e.config.PageBytes, e.config.PageDuration = c.PageBytes, c.PageDuration
			if got := run(t, e, statement); !slices.Equal(got, want) {
				t.Errorf("pages of %d bytes or %s: %s: got %d rows, which differ from the %d of whole pages", c.PageBytes, c.PageDuration, statement, len(got), len(want))
			}
		}
	}
}

// The leaders send the values of PERCENTILE by group, and not as rows that each have the group's keys.
func TestPercentileIsGroupedAtLeaders(t *testing.T) {
	t.Parallel()
	_, e := newHostPair(t, 0, 0)
	fillRandomly(t, e, rand.New(rand.NewPCG(1, 2)), 4, 500)
	const statement = "SELECT tbname, PERCENTILE(v, 95) FROM st PARTITION BY tbname"
	if explained := strings.Join(run(t, e, "EXPLAIN "+statement), "\n"); !strings.Contains(explained, "Merge aggregates") {
		t.Errorf("got\n%s", explained)
	}
	atCoordinator := strings.Replace(statement, "FROM st", "FROM (SELECT *, tbname FROM st LIMIT 1000000)", 1)
	if got, want := run(t, e, statement), run(t, e, atCoordinator); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Nothing is pushed into a subquery with LIMIT, so it gives the result of reading all rows.
func TestSeriesPushdownKeepsResult(t *testing.T) {
	t.Parallel()
	_, e := newHostPair(t, 0, 0)
	fillRandomly(t, e, rand.New(rand.NewPCG(1, 2)), 8, 100)
	e.config.PageBytes = 200
	check := func(items, clauses string) {
		for _, from := range []string{"%s WHERE tbname = 'r1'", "%s PARTITION BY tbname", "%s WHERE s > 's0' PARTITION BY site, tbname"} {
			format := "SELECT " + items + " FROM " + from + " " + clauses
			got, want := run(t, e, fmt.Sprintf(format, "st")), run(t, e, fmt.Sprintf(format, "(SELECT *, tbname FROM st LIMIT 1000000)"))
			if !slices.Equal(got, want) {
				t.Errorf("%s: got %q, want %q", format, got, want)
			}
		}
	}
	for _, items := range []string{
		"DIFF(v)", "DIFF(v, 1)", "DIFF(v, 2)", "DIFF(v, 3)", "DERIVATIVE(v, 1s, 0)", "DERIVATIVE(v, 1s, 1)", "CSUM(v)", "MAVG(v, 4)",
		"STATECOUNT(v, 'GT', 5)", "CSUM(v), DIFF(v)", "DIFF(v), MAVG(v, 3)", "DISTINCT DIFF(v)",
	} {
		for _, clauses := range sample.From(t, []string{"LIMIT 7 OFFSET 2", "ORDER BY ts LIMIT 5", "ORDER BY ts DESC LIMIT 5", "ORDER BY 1 LIMIT 5"}) {
			check(items, clauses)
		}
	}
	for _, fill := range sample.From(t, []string{"NONE", "NULL", "PREV", "NEXT", "NEAR", "LINEAR"}) {
		for _, from := range []int64{start - 50, start, start + 31, start + 5000, start + 900_000} {
			clauses := fmt.Sprintf("RANGE(%d, %d) EVERY(4a) FILL(%s)", from, from+20, fill)
			check("_irowts, _isfilled, INTERP(v)", clauses)
			check("_irowts, INTERP(v, 1)", clauses)
		}
	}
}
