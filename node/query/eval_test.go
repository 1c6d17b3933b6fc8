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
		"'a' + 1":        "arithmetic requires numbers, not text",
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
