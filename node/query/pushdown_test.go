package query

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// Each subquery has the columns t, k and x. Nothing is pushed past a LIMIT, which gives the expected result.
func TestPushdownKeepsResult(t *testing.T) {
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
		} {
			statement := expand(fmt.Sprintf(outer, "("+subquery+")"))
			want := run(t, e, expand(fmt.Sprintf(outer, "(SELECT * FROM ("+subquery+") LIMIT 1000000)")))
			if got := run(t, e, statement); !slices.Equal(got, want) {
				t.Errorf("%s:\n got %q\nwant %q", statement, got, want)
			}
		}
	}
}

// A list of timestamps narrows the scan, but not the range that other clauses see.
func TestListedTimestamps(t *testing.T) {
	pumpScript(t, `
		SELECT flow FROM p1 WHERE ts IN (@6000, @2000) => 2, 8
		SELECT flow FROM p1 WHERE ts IN (@6000, NULL) OR flow = 1 => 1, 8
		SELECT flow FROM p1 WHERE ts NOT IN (@2000, @3000) => 1, 8
		SELECT _qstart IS NULL FROM p1 WHERE ts IN (@2000) => 1
		SELECT SUM(flow) FROM p1 WHERE ts >= @1000 AND ts IN (@2000, @3000) INTERVAL(2s, AUTO) => 2, 4
		SELECT tbname, COUNT(*) FROM pumps WHERE ts IN (@1000) AND ts IN (@3000) GROUP BY tbname => p1 0, p2 0, p3 0`)
}

// Each level of nesting plans those below it again, which must not take quadratic memory.
func TestPushdownIsBounded(t *testing.T) {
	_, e := newHostPair(t, 64<<20, 10)
	statement := "SELECT * FROM st"
	for range 100 {
		statement = "SELECT * FROM (" + statement + ") WHERE v IN (0" + strings.Repeat(", 1", 100) + ")"
	}
	if got := run(t, e, statement); len(got) != 4 {
		t.Errorf("got %q", got)
	}
}
