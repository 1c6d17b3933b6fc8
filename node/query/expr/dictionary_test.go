package expr

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// codedWell returns random rows of well, with and without codes. Equal texts may have different codes.
func codedWell(rows int) (coded, plain *Batch) {
	coded, plain = &Batch{Rows: rows}, &Batch{Rows: rows}
	random := rand.New(rand.NewPCG(1, 2))
	for _, v := range well().Columns {
		codes := make([]uint8, rows)
		for i := range codes {
			codes[i] = uint8(random.IntN(v.Len()))
		}
		column := col.Values{Column: v.Column}
		Gather(&column, &v, codes)
		plain.Columns = append(plain.Columns, column)
		if isBytes(v.Type) {
			column = col.Values{Column: v.Column, Nulls: column.Nulls}
			column.SetTexts(v.Texts())
			copy(column.MakeDictionary(len(codes)), codes)
		}
		coded.Columns = append(coded.Columns, column)
	}
	return coded, plain
}

func TestCodesDoNotChangeResults(t *testing.T) {
	coded, plain := codedWell(200)
	for _, s := range []string{
		"mark = 'low'", "mark LIKE '%U%'", "n LIKE '水_'", "n MATCH '^T'", "mark IS NULL", "mark IN ('low', NULL)", "mark + 1",
		"UPPER(n)", "CHAR_LENGTH(n) > 1 OR n = 'a'", "COALESCE(mark, 'none')", "CONCAT(mark, mark)", "NULLIF(mark, 'low')", "j->'k' = 2",
		"CASE mark WHEN 'low' THEN 1 WHEN n THEN 2 END", "CONCAT(UPPER(mark), LOWER(n))", "UPPER(mark) BETWEEN 'A' AND n",
		"LENGTH(mark) + litres", "litres + LENGTH(mark)", "LENGTH(mark) + RAND(1)", "RAND(LENGTH('a')) + LENGTH(mark)", "CAST(n AS VARCHAR(3))",
	} {
		got, want := &coded.eval(parse(s))[0], &plain.eval(parse(s))[0]
		if show(got, nil) != show(want, nil) {
			t.Errorf("%s: got %s, want %s", s, show(got, nil), show(want, nil))
		}
		for row, code := range got.Codes() {
			if first := slices.Index(got.Codes(), code); got.HasCodes() && got.Value(row) != got.Value(first) {
				t.Errorf("%s: rows %d and %d differ, but have the same code", s, first, row)
			}
		}
	}
}

func TestTextIsEvaluatedOnceForEachCode(t *testing.T) {
	coded, plain := codedWell(200)
	env, calls := testEnv(), 0
	mark := must(env.Compile(parse("mark"), coded.scope))
	upper := env.strict(mark.Column, []*Expr{mark}, func(v []col.Value) col.Value {
		calls++
		return text(strings.ToUpper(v[0].Text))
	})
	x := env.perCode(upper, mark.index)
	if x.Eval(coded); calls != 5 { // the sixth is NULL
		t.Errorf("%d calls for five texts", calls)
	}
	// A row without a code invalidates the others.
	v := &coded.Columns[mark.index]
	v.AppendText("new")
	if got := x.Eval(&Batch{Columns: coded.Columns, Rows: plain.Rows + 1}).Value(plain.Rows); got.Text != "NEW" {
		t.Errorf("the appended row yields %s", got.SQL())
	}
}
