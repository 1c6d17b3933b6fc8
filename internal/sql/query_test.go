package sql

import (
	"math"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// querySeeds returns the lines of the script that covers every clause of a query.
func querySeeds(f testing.TB) []string {
	script, err := os.ReadFile("testdata/statements/query.txt")
	if err != nil {
		f.Fatal(err)
	}
	return strings.Split(string(script), "\n")
}

func mustParseFragment(t *testing.T, text string) *Select {
	t.Helper()
	s, err := ParseFragment(text)
	if err != nil {
		t.Fatalf("%s: %v", clip(text), err)
	}
	return s
}

// FuzzParseFragment checks that a query survives printing, and that it requires a permission for
// each of its tables.
func FuzzParseFragment(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range querySeeds(f) {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := ParseFragment(text)
		if err != nil {
			return
		}
		if again := mustParseFragment(t, s.String()); !reflect.DeepEqual(normalize(again), normalize(s)) {
			t.Errorf("%s parses as %s", s, again)
		}
		for _, name := range tablesIn(reflect.ValueOf(s), nil) {
			if !isCovered(s.Permissions(), name) {
				t.Errorf("%s requires no permission for %s", s, name)
			}
		}
	})
}

func TestFragmentLimits(t *testing.T) {
	for _, text := range []string{
		"SELECT 1" + strings.Repeat(", 1", NarrowColumns),
		"SELECT " + strings.Repeat("- ", 2*maxOperators) + "a",
		"SELECT '" + strings.Repeat("x", MaxStatement) + "'",
	} {
		mustParseFragment(t, mustParseFragment(t, text).String())
	}
	if _, err := ParseFragment(strings.Repeat(" ", maxFragment+1)); errcode.Of(err) != errcode.TooLong {
		t.Errorf("got %v, want errcode.TooLong", err)
	}
}

func TestSyntheticLiteralsRoundTrip(t *testing.T) {
	for _, v := range []col.Value{
		{Type: col.TypeBigInt, Int: math.MinInt64}, {Type: col.TypeUBigInt, Int: -1},
		{Type: col.TypeDouble, Float: 2}, {Type: col.TypeDouble, Float: math.Copysign(0, -1)}, {Type: col.TypeDouble, Float: 5e-324},
		{Type: col.TypeVarchar, Text: "\\x\\%'\"\x00\xff\n\\"},
	} {
		want := &Unary{Op: OpNeg, X: &Literal{Value: v}}
		if got := mustParseFragment(t, "SELECT "+want.String()).Items[0].Expr; !Equal(got, want) {
			t.Errorf("%s parses as %s", want, got)
		}
	}
}

func TestEqualAndRewrite(t *testing.T) {
	const list = `x, t.y, y, *, t.*, 1, 1.0, 1s, 2s, f(x), f(x, x), g(x), CAST(x AS INT), CAST(x AS BOOL), -x, NOT x, x + x, x & x,
		x IN (x), x NOT IN (x), x IS NULL, x IS NOT NULL, x BETWEEN x AND x, x BETWEEN x AND 1,
		CASE x WHEN x THEN x ELSE x END, CASE WHEN x THEN x ELSE x END, CASE WHEN x THEN x END, CASE WHEN x THEN 1 END`
	renamed := mustParseFragment(t, "SELECT   "+strings.ReplaceAll(list, "x", "z")).Items
	for i, item := range mustParseFragment(t, "SELECT "+list).Items {
		got := Rewrite(item.Expr, func(e Expr) Expr {
			if Equal(e, &Ref{Name: "x"}) {
				return &Ref{Name: "z"}
			}
			return nil
		})
		for j, other := range renamed {
			if Equal(got, other.Expr) != (i == j) {
				t.Errorf("Equal(%s, %s) = %t", got, other.Expr, i != j)
			}
		}
		if strings.Contains(item.Expr.String(), "z") {
			t.Errorf("Rewrite changed its argument to %s", item.Expr)
		}
	}
}

func TestLineEnds(t *testing.T) {
	for _, lineEnd := range []string{"\n", "\r\n", "\r"} {
		text := strings.ReplaceAll("-- first|SELECT a -- , b|| FROM t t2 t3 --|", "|", lineEnd)
		_, err := Parse(text)
		if !strings.HasSuffix(describe(err), "(line 4, column 12)") {
			t.Errorf("%q: got %v, want an error at t3", text, err)
		}
	}
}

func TestLocate(t *testing.T) {
	const text = "SELECT\n '東京', rpn"
	ref := mustParseFragment(t, text).Items[1].Expr.(*Ref)
	err := Locate(Locate(&Error{Code: errcode.ColumnName, Text: "rpn", Pos: ref.Pos}, text), text)
	if got, want := describe(err), "0x2602 rpn (line 2, column 8)"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSuggest(t *testing.T) {
	known := []string{"v", "rpm", "voltages", "voltage", "Site", "_ts"}
	for name, want := range map[string]string{"w": "", "rpn": "rpm", "rmp": "rpm", "voltgae": "voltage", "site": "`Site`", "flow": "", "ts": "_ts"} {
		if got := SuggestName(name, known); got != when(want != "", "; did you mean "+want+"?") {
			t.Errorf("SuggestName(%s) = %q, want %q", name, got, want)
		}
	}
}

func TestUnsupportedIsNotASyntaxError(t *testing.T) {
	for _, text := range []string{
		"SELECT v AS 'x' FROM t", "SELECT 1 WHERE 1 = 1",
		"(SELECT v FROM t) ORDER BY v", "SELECT v FROM t WHERE v ISNULL", "SELECT v FROM t WHERE v = ?",
		"SELECT INTERP(v) FROM t EVERY(1s)", "SELECT COUNT(*) FROM t STATE_WINDOW(v, 1)",
		"SELECT COUNT(*) FROM t INTERVAL(1s) FILL(PREV) SURROUND(1h, 0)",
		"CREATE TABLE t AS SELECT COUNT(*) FROM u INTERVAL(1s)", "CREATE TABLE t (ts TIMESTAMP, v INT COMMENT 'a')",
		"ALTER USER u PRIVILEGE read", "ALTER VGROUP 1 SET KEEP 1", "ALTER RSMA r FUNCTION(MIN(v))",
		"SHOW RSMAS", "SHOW CREATE RSMA r", "SHOW RETENTIONS", "SHOW SCANS", "SHOW SSMIGRATES", "SHOW VIRTUAL STABLES",
		"SCAN DATABASE d", "ROLLUP DATABASE d", "SYNCDB d REPLICA",
	} {
		if _, err := Parse(text); errcode.Of(err) != errcode.NotSupported {
			t.Errorf("%s: got %v", text, err)
		}
	}
}
