package expr

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// someTimes returns a batch with the timestamps a and b and the number v. Each has NULLs.
func someTimes(rng *rand.Rand, t col.Type) *Batch {
	b := &Batch{Rows: 48}
	for _, c := range []col.Column{{Name: "a", Type: t}, {Name: "b", Type: t}, {Name: "v", Type: col.TypeBigInt}} {
		v := col.Values{Column: c}
		for row := range int64(b.Rows) {
			ts := []int64{row, row, row, row, rng.Int64N(48), math.MinInt64, math.MaxInt64}[rng.IntN(7)]
			appendIf(&v, rng.IntN(10) > 0, col.Value{Type: c.Type, Int: ts})
		}
		b.Columns = append(b.Columns, v)
	}
	return b
}

func someTimeCondition(rng *rand.Rand, depth int) string {
	pick := func(list ...string) string { return list[rng.IntN(len(list))] }
	column, n := pick("a", "a", "a", "a", "a", "a", "a", "a", "b", "v"), rng.IntN(48)
	switch kind := rng.IntN(10); {
	case depth > 0 && kind < 6:
		terms := make([]string, 2+rng.IntN(6))
		for i := range terms {
			terms[i] = someTimeCondition(rng, depth-1)
		}
		return pick("", "", "NOT ") + "(" + strings.Join(terms, pick(" OR ", " AND ")) + ")"
	case kind%3 == 0:
		return fmt.Sprintf("%s %sBETWEEN %d AND %d", column, pick("", "NOT "), n, n+rng.IntN(6)-1)
	case kind == 1:
		return fmt.Sprintf("%d %s %s", n, pick("<", ">=", "="), column)
	}
	bound := pick("NULL", "-9223372036854775808", "9223372036854775807")
	if rng.IntN(10) > 0 {
		bound = fmt.Sprint(n)
	}
	return column + pick(" = ", " <> ", " < ", " <= ", " > ", " >= ") + bound
}

// Comparisons of BIGINT columns are evaluated one by one, so they are the oracle.
func TestTimeSetsAgreeWithComparisons(t *testing.T) {
	seed := seeds.For(t)
	times, numbers := someTimes(rand.New(rand.NewPCG(seed, 0)), col.TypeTimestamp), someTimes(rand.New(rand.NewPCG(seed, 0)), col.TypeBigInt)
	rng := rand.New(rand.NewPCG(seed, 1))
	for range 600 {
		text := someTimeCondition(rng, 1+rng.IntN(3))
		x := must(testEnv().CompileCondition(parse(text), times.scope))
		if got, want := show(x.Eval(times), nil), show(&numbers.eval(parse(text))[0], nil); got != want {
			t.Fatalf("%s:\ngot  %s\nwant %s", text, got, want)
		}

		from := rng.IntN(times.Rows - 3)
		to := from + 1 + rng.IntN(3)
		matches := slices.ContainsFunc(x.Matches(times, nil), func(row int32) bool { return int(row) >= from && int(row) < to })
		if matches && !x.MayMatch(func(i int) *scan.ColumnSummary { return summarize(&times.Columns[i], from, to) }, to-from) {
			t.Fatalf("%s skips the rows [%d, %d)", text, from, to)
		}
	}
}

// The buffers for each row show how many nodes are evaluated.
func TestMoreTimeRangesNeedNoMoreNodes(t *testing.T) {
	b := someTimes(rand.New(rand.NewPCG(1, 1)), col.TypeTimestamp)
	for _, term := range []string{" OR a >= 1 AND a < 5", " OR a = 7", " AND a NOT BETWEEN 1 AND 5", " AND NOT (a > 1 AND a < 5)"} {
		rowBytes := func(terms int) int {
			return must(testEnv().Compile(parse("v > 0"+strings.Repeat(term, terms)), b.scope)).RowBytes()
		}
		if few, many := rowBytes(10), rowBytes(1000); many != few {
			t.Errorf("%s: %d bytes for each row with 10 terms, and %d with 1,000", term, few, many)
		}
	}
}
