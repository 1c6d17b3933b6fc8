package query

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/prereq"
)

// evaluate runs SELECT expr without FROM and prints its only cell.
func evaluate(t *testing.T, expr string) (string, error) {
	t.Helper()
	parsed, err := sql.Parse("SELECT " + expr)
	if err != nil {
		return "", err
	}
	zone := time.FixedZone("", 2*3600)
	k := &compiler{moment: sql.TimeContext{Now: time.UnixMilli(1_000_000), Zone: zone}, session: Session{User: "root", Database: "d"}}
	r, err := k.selectConstants(parsed.(*sql.Select))
	if err != nil {
		return "", err
	}
	if r.Rows != 1 || len(r.Columns) != 1 {
		t.Fatalf("%s: %d rows of %d columns", expr, r.Rows, len(r.Columns))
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

func TestExpressions(t *testing.T) {
	for expr, want := range map[string]string{
		"1":                                   "1",
		"'x'":                                 "'x'",
		"1 + 2 * 3":                           "7e+00",
		"7 % 4":                               "3e+00",
		"1 / 0":                               "NULL",
		"NULL + 1":                            "NULL",
		"1 < 2":                               "true",
		"9007199254740993 = 9007199254740992": "false", // these are equal as float64
		"18446744073709551615 > -1":           "true",
		"'10' = 10":                           "true",
		"'b' > 'a'":                           "true",
		"NULL = NULL":                         "NULL",
		"NULL IS NULL":                        "true",
		"1 IS NOT NULL":                       "true",
		"NOT NULL":                            "NULL",
		"FALSE AND NULL":                      "false",
		"TRUE AND NULL":                       "NULL",
		"TRUE OR NULL":                        "true",
		"3 BETWEEN 1 AND 3":                   "true",
		"3 NOT BETWEEN 1 AND 3":               "false",
		"2 IN (1, 2)":                         "true",
		"2 NOT IN (1, NULL)":                  "NULL",
		"'abc' LIKE 'a%'":                     "true",
		"'abc' NOT LIKE '_'":                  "true",
		"NOW()":                               "1000000",
		"NOW() + 1s":                          "1001000",
		"NOW() - 1s = 999000":                 "true",
		"DATABASE()":                          "'d'",
		"CURRENT_USER()":                      "'root'",
		"SERVER_STATUS()":                     "1",
		"SERVER_VERSION() LIKE '3.3.6.0%'":    "true",
	} {
		got, err := evaluate(t, expr)
		if err != nil || got != want {
			t.Errorf("%s: got %s, %v, want %s", expr, got, err, want)
		}
	}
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

func TestLike(t *testing.T) {
	for _, c := range []struct {
		s, pattern string
		want       bool
	}{
		{"", "", true}, {"", "%", true}, {"", "_", false}, {"a", "", false},
		{"abc", "abc", true}, {"abc", "ab", false}, {"abc", "a%c", true}, {"abc", "%%c", true},
		{"abcbd", "a%bd", true}, {"abcbd", "a%bc", false}, {"größe", "gr__e", true}, {"größe", "gr___e", false},
		{"a%b", `a\%b`, true}, {"axb", `a\%b`, false}, {"a_b", `a\_b`, true}, {"ABC", "abc", false},
	} {
		if got := like(c.s, c.pattern, nil); got != c.want {
			t.Errorf("%q LIKE %q: got %v", c.s, c.pattern, got)
		}
	}
	// A match stops at the first cancellation check that returns true. A pattern with many %
	// takes O(len(s) * len(pattern)) time at worst.
	if checks := 0; like(strings.Repeat("a", 60_000), "%"+strings.Repeat("_a", 20_000)+"b", func() bool { checks++; return true }) || checks != 1 {
		t.Errorf("got %d cancellation checks, want 1 and no match", checks)
	}
	never := func() bool { return false }
	like(strings.Repeat("a", 10_000), strings.Repeat("%a", 1000)+"b", never)
}

// The filter stops evaluating rows in the middle of a batch once the query is cancelled.
func TestFilterStopsWhenCancelled(t *testing.T) {
	const rows = 4096
	evaluated, stop := 0, 1000
	w := &where{
		rows:      []operand{{eval: func(*cursor) sql.Value { evaluated++; return integer(1) }}},
		cancelled: func() bool { return evaluated >= stop },
	}
	keep := make([]bool, rows)
	for i := range keep {
		keep[i] = true
	}
	w.keep(nil, nil, keep)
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
		k := &compiler{moment: sql.TimeContext{Zone: berlin}}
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

func TestPartialErrorNamesTables(t *testing.T) {
	err := error(&PartialError{Tables: []string{"t1", "t2"}, Rows: 5, Err: context.DeadlineExceeded})
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "5 rows of this statement were stored, in t1, t2") {
		t.Errorf("got %v", err)
	}
}
