package expr

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// cost counts the lookups and evaluations of the column c.
type cost struct{ lookups, evaluated int }

// countEvaluations compiles e and evaluates it once. It returns the counts of lookups and
// evaluations, and the number of column references in e. Reading a column cannot be observed, so
// each reference is wrapped in a function that counts.
func countEvaluations(e sql.Expr) (s cost, refs int, err error) {
	functionsByName["(count)"] = &Function{params: params{anyX}, scalar: keepsType(func(v []col.Value) col.Value {
		s.evaluated++
		return v[0]
	})}
	defer delete(functionsByName, "(count)")
	wrapped := sql.Rewrite(e, func(e sql.Expr) sql.Expr {
		if _, ok := e.(*sql.Ref); ok {
			return &sql.Call{Name: "(count)", Args: []sql.Expr{e}}
		}
		return nil
	})
	x, err := testEnv().Compile(wrapped, func(e sql.Expr) (int, col.Column, error) {
		if r, ok := e.(*sql.Ref); ok && r.Name == "c" {
			s.lookups++
			return 0, bigintType, nil
		}
		return -1, col.Column{}, nil
	})
	if err == nil {
		x.Eval(&Batch{Rows: 1, Columns: []col.Values{{Column: bigintType, Ints: []int64{1}}}})
	}
	sql.Walk(e, func(e sql.Expr) bool {
		if _, ok := e.(*sql.Ref); ok {
			refs++
		}
		return true
	})
	return s, refs, err
}

// A SELECT of 476 bytes once stalled both hosts, because the X of X BETWEEN was evaluated twice
// at each of 26 nesting levels.
func TestNestedExpressionCostIsLinear(t *testing.T) {
	for _, form := range []string{
		"(X BETWEEN 0 AND 1)", "(X NOT BETWEEN 0 AND 1)", "(1 BETWEEN X AND 1)", "(1 BETWEEN 1 AND X)",
		"(X IN (0, 1))", "(X NOT IN (c, 7, c))", "(7 IN (X, 1))", "(7 IN (1, X, c))", "(X IS NULL)",
		"(NOT X)", "(- X)", "(X + 1)", "(1 % X)", "(X = 1)", "('1' <= X)", "(X AND 1)", "(0 OR X)",
		"CASE X WHEN 0 THEN 1 WHEN 1 THEN 1 END", "NULLIF(X, 0)", "COALESCE(X, 1)",
	} {
		for _, innermost := range []string{"c", "1"} {
			text := innermost
			for range 240 {
				text = strings.Replace(form, "X", text, 1)
			}
			parsed, err := sql.Parse("SELECT " + text)
			if err != nil {
				t.Fatalf("%s: %v", form, err)
			}
			got, refs, err := countEvaluations(parsed.(*sql.Select).Items[0].Expr)
			if err != nil || got.lookups != refs || got.evaluated > refs {
				t.Errorf("%s, 240 deep: %d names are looked up %d times and evaluated %d times, %v", form, refs, got.lookups, got.evaluated, err)
			}
		}
	}
}

// A timestamp plus thousands of durations once took quadratic time, because the whole prefix
// was evaluated again for each duration.
func TestLongSumOfTimes(t *testing.T) {
	got, err := evaluate(t, "now()"+strings.Repeat(" + 1s", 9000)+" - 9000s")
	if err != nil || got != "1000000" {
		t.Errorf("got %s, %v", got, err)
	}
}

// FuzzExpression checks that each column reference is looked up at most once and evaluated at
// most once per row, so that the cost of an expression is linear in its length.
func FuzzExpression(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range []string{
		"((c BETWEEN 0 AND 1) BETWEEN c AND 1) IN (c, 1, NULL)", "c = '1' AND NOT (c > 2 OR c IS NULL)", "- - c % 2 + 0.5 * c",
		"c NOT IN (1, '2', c IN (c, 3))", "now + 1s - 2a > '2024-05-01' OR 'a%' LIKE 'b'", "c + 1s",
		"from_base64('YQ==')", "to_iso8601(c, '+08:00')",
		"to_timestamp(to_char(c, 'Dy Mon yy hh pm tzh'), 'Dy Mon yy hh pm tzh')", "substr(repeat('é', c), -1, round(c, -1))",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		parsed, err := sql.Parse("SELECT " + text)
		if err != nil {
			return
		}
		for _, item := range parsed.(*sql.Select).Items {
			if got, refs, _ := countEvaluations(item.Expr); got.lookups > refs || got.evaluated > refs {
				t.Fatalf("%d names are looked up %d times and evaluated %d times", refs, got.lookups, got.evaluated)
			}
		}
	})
}

// A pattern is read again at each position of the text, and the left side of IN is converted
// again for each item. Both would cost the square of the statement's length.
func TestRereadConstantsAreBounded(t *testing.T) {
	for _, form := range []string{"'a' LIKE 'X'", "'a' NOT LIKE 'X'", "'X' LIKE 'a'", "'a' MATCH 'X'", "'X' IN (1, 2)"} {
		for _, length := range []int{256, 257} {
			_, err := evaluate(t, strings.Replace(form, "X", strings.Repeat("0", length), 1))
			if (err != nil) != (length > 256) {
				t.Errorf("%s with %d bytes: got %v", form, length, err)
			}
		}
	}
}
