package hosttest

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// A condition on the windows of a view reads only their rows, and returns the same as if it had read all.
func TestConditionOnViewNarrowsScan(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t, "timezone Europe/Berlin")
		h.Exec("CREATE STABLE d.st (ts TIMESTAMP, kw INT, total INT, good BOOL) TAGS (role VARCHAR(3))")
		const days = 200
		first := time.Date(2020, 1, 1, 0, 7, 0, 0, time.UTC)
		for i, table := range []string{"c", "cc"} {
			var rows strings.Builder
			for n := i; n < 12*days; n += 1 + n%3 {
				fmt.Fprintf(&rows, "(%d, %d, %d, %t)", first.Add(time.Duration(n)*2*time.Hour).UnixMilli(), n%7, n*(3-i)%1000, n%5 > 0)
			}
			h.Exec(fmt.Sprintf("INSERT INTO d.%s USING d.st TAGS ('%s') VALUES %s", table, []string{"in", "out"}[i], rows.String()))
		}

		const bounds = "SELECT _wstart AS ts, _wend AS until, "
		for i, view := range []string{
			bounds + "AVG(kw) AS v FROM st INTERVAL(2d) SLIDING(1d)",
			bounds + "HELD_AVG(kw, 1d) AS v FROM st PARTITION BY tbname INTERVAL(8h, '06:00')",
			bounds + "HELD_STARTS(kw > 3, 1d) + HELD_TOTAL(good AND kw > 1, 5h) AS v FROM c INTERVAL(1d)",
			bounds + "SUM(IF(role = 'in', 1, -1) * INCREASE(total, 1000)) AS v FROM st WHERE ts >= '2020-02-01' INTERVAL(1d)",
			bounds + "MAX(v) AS v FROM v1 INTERVAL(1d, '06:00')",
			"SELECT v2.ts, v2.until, v2.v - v3.v AS v FROM v2 JOIN v3 ON v2.ts = v3.ts",
			"SELECT * FROM v2 UNION ALL SELECT * FROM v3",
		} {
			name := fmt.Sprint("d.v", i)
			h.Exec("CREATE VIEW " + name + " AS " + view)
			for _, condition := range []string{
				"ts >= '2020-03-29' AND ts < '2020-03-31'",
				"ts BETWEEN '2020-03-28 12:00' AND '2020-03-30 06:00'",
				"until > '2020-03-29 01:00' AND until <= '2020-03-30 06:00'",
			} {
				if strings.Contains(view, "JOIN") && strings.HasPrefix(condition, "until") {
					continue // the other side has no condition
				}
				narrow := "SELECT ts, ROUND(v, 6) FROM " + name + " WHERE " + condition + " ORDER BY 1, 2"
				whole := strings.Replace(narrow, name, "(SELECT * FROM "+name+" LIMIT 1000000)", 1)
				if got, want := h.Query(narrow).Data, h.Query(whole).Data; len(want) == 0 || fmt.Sprint(got) != fmt.Sprint(want) {
					t.Errorf("%s with %s: got %v, want %v", view, condition, got, want)
				}

				plan := strings.Join(h.Column("EXPLAIN ANALYZE "+narrow, "QUERY_PLAN"), "\n")
				if slices.ContainsFunc(strings.Split(plan, "\n"), scansAllHistory) {
					t.Errorf("%s with %s reads too much:\n%s", view, condition, plan)
				}
			}
		}
	})
}

var scanOfRange = regexp.MustCompile(`ts BETWEEN (\d+) AND (\d+)`)

// scansAllHistory reports whether a line of a plan is a scan without a range of a few days. A search for the nearest
// reading needs none, because it stops at the first row.
func scansAllHistory(line string) bool {
	if !strings.Contains(line, "Scan") || strings.Contains(line, "SELECT last(total)") || strings.Contains(line, "SELECT first(total)") {
		return false
	}
	return !slices.ContainsFunc(scanOfRange.FindAllStringSubmatch(line, -1), func(m []string) bool {
		from, _ := strconv.ParseInt(m[1], 10, 64)
		to, _ := strconv.ParseInt(m[2], 10, 64)
		return time.Duration(to-from) < 5*24*time.Hour/time.Millisecond
	})
}

func TestViewColumnsAndLength(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.Exec("CREATE TABLE d.t (ts TIMESTAMP, s VARCHAR(5))", "CREATE VIEW d.v AS SELECT LAST(s) AS s, COUNT(*) FROM t INTERVAL(1h)")
		check(t, h.gateway, root, "DESCRIBE v", "s VARCHAR 5 , count(*) BIGINT 8 ")

		// Alarms read as root, so they must not find a view in place of their table.
		err := h.engine.EachPage(t.Context(), root, "SELECT * FROM v", func(*query.Result) error { return nil })
		if !strings.Contains(fmt.Sprint(err), "Table does not exist") {
			t.Errorf("a feature's query of a view: got %v", err)
		}

		h.Exec("CREATE TABLE d.gone (ts TIMESTAMP, n INT)", "CREATE VIEW d.broken AS SELECT * FROM gone", "DROP TABLE d.gone")
		if _, err := answer(t.Context(), h.engine, root, "DESCRIBE broken"); err == nil || strings.Contains(err.Error(), "only SELECT") {
			t.Errorf("DESCRIBE of a view whose table is gone: got %v", err)
		}

		padded := func(bytes int) string { return "SELECT" + strings.Repeat(" ", bytes-len("SELECT1")) + "1" }
		check(t, h.engine, root, "CREATE VIEW long AS "+padded(sql.MaxViewBytes+1), "0x0219 at most 8192")
		check(t, h.engine, root, "CREATE VIEW long AS "+padded(sql.MaxViewBytes), "0")
		uses := sql.MaxExpandedViewBytes / sql.MaxViewBytes
		union := "SELECT * FROM long" + strings.Repeat(" UNION SELECT * FROM long", uses-1)
		check(t, h.engine, root, union, "1")
		check(t, h.engine, root, union+" UNION SELECT * FROM long", "0x0219 more than 64 KiB")
	})
}
