package query

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func flushReplicas(t testing.TB, host *pairHost) {
	for _, v := range host.replicas {
		if err := v.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// The memory of a query follows its result, and not its tables times its windows.
func TestFiguresKeepMemoryBudget(t *testing.T) {
	t.Parallel()
	const meters, windows = 400, 3000
	_, e := newHostPair(t, 32<<20, 0)
	for m := range meters {
		var rows strings.Builder
		for w := 0; w <= windows; w += 3 {
			fmt.Fprintf(&rows, "(%d, %d, 'a')", start+int64(w), w)
		}
		run(t, e, fmt.Sprintf("INSERT INTO m%d USING st TAGS (9) VALUES %s", m, &rows))
	}
	for _, call := range []string{"INCREASE(v)", "HELD_MAX(v >= 0 AND s = 'a', 1d)", "INCREASE(IF(WEEKDAY(ts) < 7, v, 0))"} {
		lines, _, err := queryAll(t, e, fmt.Sprintf("SELECT SUM(%s) FROM st WHERE ts >= %d AND ts < %d INTERVAL(1a)", call, start, start+windows))
		if err != nil || len(lines) != windows || slices.ContainsFunc(lines, func(s string) bool { return s != "4e+02" }) {
			t.Errorf("%s: got %d rows that begin with %q, %v", call, len(lines), lines[:min(3, len(lines))], err)
		}
	}

	_, _, err := queryAll(t, e, "SELECT tbname, HELD_MAX(v, 1d) AS top FROM st PARTITION BY tbname INTERVAL(1a) ORDER BY top")
	if err == nil || !strings.Contains(err.Error(), "statementMemory") {
		t.Errorf("got %v for a result that does not fit, want an error about memory", err)
	}
}

// The memory for a held key follows its groups, however often it changes.
func TestHeldKeyKeepsMemoryBudget(t *testing.T) {
	t.Parallel()
	const rows = 300_000
	_, e := newHostPair(t, 16<<20, 0)
	for first := 0; first < rows; first += 10_000 {
		var values strings.Builder
		for i := first; i < first+10_000; i++ {
			fmt.Fprintf(&values, "(%d, %d, '%c')", start-rows+int64(i), i, 'a'+i%2)
		}
		run(t, e, "INSERT INTO m USING st TAGS (9) VALUES "+values.String())
	}
	got := run(t, e, fmt.Sprintf("SELECT s, CAST(INCREASE(HELD(v, 1s)) AS INT), COUNT(*) FROM m WHERE ts < %d GROUP BY HELD(s, 1s)", start))
	if want := []string{"'a' 150000 150000", "'b' 149999 150000"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A LIMIT reaches the windows of a subquery, which is how a view is planned.
func TestLimitReachesWindows(t *testing.T) {
	t.Parallel()
	_, e := newHostPair(t, 16<<20, 0)
	for m := range 3 {
		run(t, e, fmt.Sprintf("INSERT INTO m%d USING st TAGS (9) VALUES (%d, 10, 'a')", m, start))
	}
	const windows = "SELECT _wstart AS ts, SUM(HELD_AVG(v, 2d)) AS kw FROM st INTERVAL(1a)"
	for _, from := range []string{"(" + windows + ")", "(" + windows + ") ORDER BY ts", "(SELECT * FROM (" + windows + "))"} {
		lines, _, err := queryAll(t, e, "SELECT kw FROM "+from+" LIMIT 100 OFFSET 7")
		if err != nil || !slices.Equal(lines, slices.Repeat([]string{"3e+01"}, 100)) {
			t.Errorf("%s: got %q, %v", from, lines, err)
		}
	}
}

// The rows that a window of a subquery reads do not depend on the length of the history, even in a table without readings.
func TestFiguresReadOnlyTheirWindows(t *testing.T) {
	t.Parallel()
	const rows = 100_000
	host, e := newHostPair(t, 0, rows)
	run(t, e, "ALTER STABLE st ADD COLUMN absent INT")
	flushReplicas(t, host)
	for _, call := range []string{
		"HELD_TOTAL(v, 1a)", "HELD_MAX(IF(s > '', v, NULL), 1s)", "INCREASE(v, 0)", "INCREASE(NULLIF(absent, 0))",
		"INCREASE(v + 10000000)", // only a jump up makes it read the day before
	} {
		plan := run(t, e, fmt.Sprintf("EXPLAIN ANALYZE SELECT x FROM (SELECT _wstart AS w, SUM(%s) AS x FROM st INTERVAL(1s))"+
			" WHERE w >= %d AND w < %d", call, start+rows/2, start+rows/2+1000))
		read := 0
		for _, match := range regexp.MustCompile(`rows_read=(\d+)`).FindAllStringSubmatch(strings.Join(plan, ""), -1) {
			n, _ := strconv.Atoi(match[1])
			read += n
		}
		if read == 0 || read > rows/2 {
			t.Errorf("%s read %d rows:\n%s", call, read, strings.Join(plan, "\n"))
		}
	}
}
