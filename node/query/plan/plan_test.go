package plan

import (
	"math"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

func TestPlanningStopsWhenCancelled(t *testing.T) {
	const items = 100
	q, err := sql.ParseFragment("SELECT 1" + strings.Repeat(", ABS(RAND())", items))
	if err != nil {
		t.Fatal(err)
	}
	build := func(cancelAt int) (checks int, err error) {
		_, err = Build(q, &expr.Env{Cancelled: func() bool { checks++; return checks >= cancelAt }}, nil)
		return checks, err
	}
	total, err := build(math.MaxInt)
	if err != nil || total < items {
		t.Fatalf("got %v after %d checks for cancellation", err, total)
	}
	for at := 1; at < total-10; at += 10 {
		if checks, err := build(at); err == nil || checks > at+10 {
			t.Errorf("cancelled at check %d: got %v after %d checks", at, err, checks)
		}
	}
}

func TestSortKeyReusesItsItem(t *testing.T) {
	allocations := func(keys int) float64 {
		q, err := sql.Parse("SELECT 1 IN (1" + strings.Repeat(",1", 1000) + ") ORDER BY 1" + strings.Repeat(",1", keys-1))
		if err != nil {
			t.Fatal(err)
		}
		return testing.AllocsPerRun(1, func() {
			if _, err := Build(q.(*sql.Select), &expr.Env{}, nil); err != nil {
				t.Fatal(err)
			}
		})
	}
	if one, many := allocations(1), allocations(100); many > 2*one {
		t.Errorf("%v allocations with 100 sort keys, and %v with one", many, one)
	}
}

func TestPlanSizeIsLimited(t *testing.T) {
	for statement, want := range map[string]string{
		strings.Repeat("SELECT * FROM (", 100) + "SELECT 1" + strings.Repeat(",1", 1000) + strings.Repeat(")", 100): "columns in all",
		"SELECT 1" + strings.Repeat(", site MATCH 'a'", 65) + " FROM meters":                                        "regular expressions",
		"SELECT _c0" + strings.Repeat("+_c0", 4000) + " FROM m1 FULL JOIN m1 b ON m1.ts = b.ts":                     "pseudo columns",
		"SELECT v" + strings.Repeat("+v", 1000) + " a FROM m1 ORDER BY a" + strings.Repeat("+a", 1000):              "aliases",
		"SELECT x" + strings.Repeat(",x", 100) + " FROM (SELECT REPEAT('a', 60000) x)":                              "a row of the result",
	} {
		if _, err := explain(t, statement); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: got %.200v, want %q", statement, err, want)
		}
	}
}
