package query

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/test/prereq"
)

// evaluate runs SELECT expression without FROM and prints its only cell.
func evaluate(t *testing.T, expression string) (string, error) {
	t.Helper()
	parsed, err := sql.Parse("SELECT " + expression)
	if err != nil {
		return "", err
	}
	zone := time.FixedZone("", 2*3600)
	k := &planner{expr.Compiler{Time: sql.TimeContext{Now: time.UnixMilli(1_000_000), Zone: zone}, User: "root", Database: "d"}}
	r, err := k.selectConstants(parsed.(*sql.Select))
	if err != nil {
		return "", err
	}
	if r.Rows != 1 || len(r.Columns) != 1 {
		t.Fatalf("%s: %d rows of %d columns", expression, r.Rows, len(r.Columns))
	}
	v := r.Columns[0].Value(0)
	if v.IsNull() {
		return "NULL", nil
	}
	return v.SQL(), nil
}

func TestTimeExpressions(t *testing.T) {
	for _, expr := range []string{
		"'2024-01-31 00:30:00' + 1n = '2024-02-29 00:30:00'",
		"'2024-02-29 12:00:00.5' - 1y = '2023-02-28 12:00:00.5'",
		"'2024-03-01' - 14n = '2023-01-01'",
		"NOW + 1n = NOW + 31d",
		"TIMESTAMP '2026-03-01T06:00:00Z' = 1772344800000",
		"TIMESTAMP '2026-3-1' < TIMESTAMP '2026-10-01'",
		"'1772344800000' = TIMESTAMP '2026-03-01T06:00:00Z'",
	} {
		if got, err := evaluate(t, expr); got != "true" {
			t.Errorf("%s: got %s, %v", expr, got, err)
		}
	}
	for _, expr := range []string{"NOW > '20260301'", "TIMESTAMP 'noon'", "9223372036854775807 + 1n"} {
		if got, err := evaluate(t, expr); err == nil {
			t.Errorf("%s: got %s, want an error", expr, got)
		}
	}
	newTestHost(t, nil).script(t, `
		CREATE TABLE t (ts TIMESTAMP, at TIMESTAMP) => 0
		INSERT INTO t VALUES (NOW - 1y, '1772344800000') (NOW, TIMESTAMP '2026-02-01T06:00:00Z' + 1n) => 2
		SELECT at FROM t => 1772344800000, 1772344800000
		SELECT COUNT(*) FROM t WHERE ts > NOW - 1n => 1`)
}

func TestInvalidExpressions(t *testing.T) {
	for expr, want := range map[string]string{
		"nosuch":         "Invalid column name",
		"sqrt(4)":        "not supported in this version",
		"'a' + 1":        "arithmetic requires numbers, not text",
		"1 = 'x'":        "not a number",
		"SUM(1)":         "not supported in this version",
		"foo(1)":         "does not exist: foo()",
		"1 LIKE 'a'":     "LIKE requires text, not BIGINT",
		"'a' LIKE 1":     "LIKE requires text, not BIGINT",
		"NOW() = 'when'": "is not a time",
	} {
		if got, err := evaluate(t, expr); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %s, %v, want an error with %q", expr, got, err, want)
		}
	}
}

// The filter stops evaluating rows in the middle of a batch once the query is cancelled.
func TestFilterStopsWhenCancelled(t *testing.T) {
	const rows = 4096
	evaluated, stop := 0, 1000
	w := &where{
		rows:      []expr.Operand{{Eval: func(*expr.Cursor) sql.Value { evaluated++; return integer(1) }}},
		cancelled: func() bool { return evaluated >= stop },
	}
	keep := make([]bool, rows)
	for i := range keep {
		keep[i] = true
	}
	w.filterRows(nil, nil, keep)
	if evaluated > stop+rowsPerCancelCheck || keep[rows-1] {
		t.Errorf("evaluated %d rows with cancellation after %d; last row kept: %v", evaluated, stop, keep[rows-1])
	}
}

func TestWindows(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		prereq.Missing(t, "no time zone data here:", err)
	}
	at := func(s string) int64 {
		ts, err := sql.ParseTime(s, berlin, sql.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		return ts
	}
	for _, c := range []struct{ interval, time, start, end string }{
		{"INTERVAL(10s)", "2024-05-01 08:00:17", "2024-05-01 08:00:10", "2024-05-01 08:00:20"},
		{"INTERVAL(1m, 5s)", "2024-05-01 08:00:03", "2024-05-01 07:59:05", "2024-05-01 08:00:05"},
		{"INTERVAL(1d)", "2024-05-01 08:00:17", "2024-05-01", "2024-05-02"},
		{"INTERVAL(1d)", "2024-03-31 12:00:00", "2024-03-31", "2024-04-01"}, // a day of 23 hours
		{"INTERVAL(1n)", "2024-02-29 23:59:59", "2024-02-01", "2024-03-01"},
		{"INTERVAL(1y)", "2024-02-29 23:59:59", "2024-01-01", "2025-01-01"},
		{"INTERVAL(1s)", "1969-12-31 23:59:59.5", "1969-12-31 23:59:59", "1970-01-01 00:00:00"},
	} {
		parsed, err := sql.Parse("SELECT COUNT(*) FROM t " + c.interval)
		if err != nil {
			t.Fatal(err)
		}
		k := &planner{expr.Compiler{Time: sql.TimeContext{Zone: berlin}}}
		of, err := k.windows(parsed.(*sql.Select).Window)
		if err != nil {
			t.Fatal(err)
		}
		if start, end := of(at(c.time)); start != at(c.start) || end != at(c.end) {
			t.Errorf("%s of %s: got %s to %s, want %s to %s", c.interval, c.time,
				time.UnixMilli(start).In(berlin), time.UnixMilli(end).In(berlin), c.start, c.end)
		}
	}
}
