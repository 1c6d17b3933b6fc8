package query

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/node/access"
)

// evaluate runs SELECT expression without FROM and prints its only cell.
func evaluate(t *testing.T, expression string) (string, error) {
	t.Helper()
	session := access.Session{User: "root", Database: "d", Zone: time.FixedZone("", 2*3600)}
	r, err := newTestHost(t, nil).engine.Run(t.Context(), session, []byte("SELECT "+expression))
	if err != nil {
		return "", err
	}
	defer r.Close()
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
		"NOW + 1n BETWEEN NOW + 28d AND NOW + 31d",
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
		"st_astext(4)":   "not supported in this version",
		"'a' + 1":        "not a number",
		"1 = 'x'":        "not a number",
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

func TestTextAsNumber(t *testing.T) {
	newTestHost(t, nil).script(t, `
		CREATE STABLE st (ts TIMESTAMP, s VARCHAR(20), f FLOAT, b VARBINARY(4)) TAGS (k NCHAR(20)) => 0
		INSERT INTO st (tbname, k, ts, s, f) VALUES ('a', '07', NOW, '10', 0) ('b', '7.0', NOW, '2.4 V', 2.4) ('c', 'x', NOW, 'off', 1) => 3
		INSERT INTO st (tbname, k, ts) VALUES ('e', '9007199254740993', NOW) => 1
		SELECT s + 1 = 11, -s = -10, s * k = 70, s & 2, '1' + 1 = 2, CAST(NULL AS NCHAR(1)) + 1 IS NULL FROM a => 1 1 1 2 1 1
		SELECT tbname FROM st WHERE s > 9 => a
		SELECT tbname FROM st WHERE 1 > s => c
		SELECT tbname FROM st WHERE s = f => b
		SELECT tbname FROM st WHERE s BETWEEN 2 AND 3 => b
		SELECT tbname FROM st WHERE s NOT IN (2.4, 'off') => a
		SELECT tbname FROM st WHERE s + 1 IS NULL => e
		SELECT COUNT(*) FROM st WHERE k = 7 => 2
		SELECT COUNT(*) FROM st WHERE k IN ('x', 7) => 3
		SELECT COUNT(*) FROM st WHERE tbname = 0 => 4
		SELECT k = 9007199254740992, k IN (9007199254740992), k IN (9007199254740993) FROM e => 0 0 1
		SELECT s < NOW, s IN (TIMESTAMP '2020-01-01') FROM (SELECT '2020-01-01' s) => 1 1
		SELECT b + 1 FROM st => 0x2605
		SELECT b IN (1) FROM st => 0x2605
		DELETE FROM st WHERE k = 0 => 0x2605
		DELETE FROM st WHERE k IN (0) => 0x2605
		DELETE FROM st WHERE k + 0 = 0 => 0x2605`)
}
