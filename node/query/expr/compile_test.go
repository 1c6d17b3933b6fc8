package expr

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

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

func testEnv() *Env {
	return &Env{Time: sql.TimeContext{Now: time.UnixMilli(1_000_000), Zone: time.FixedZone("EET", 2*3600)}, User: "root", Database: "d"}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func parse(s string) sql.Expr { return must(sql.Parse("SELECT " + s)).(*sql.Select).Items[0].Expr }

// evaluate compiles a constant expression and prints its value.
func evaluate(t *testing.T, s string) (string, error) {
	t.Helper()
	x, err := testEnv().Compile(parse(s), nil)
	if err != nil {
		return "", err
	}
	return x.Eval(&Batch{Rows: 1}).Value(0).SQL(), nil
}

// well returns the table of ExampleSetup, with more columns for the other types.
func well() *Batch {
	b := &Batch{Rows: 6}
	add := func(name string, t col.Type, values string) {
		v := col.Values{Column: col.Column{Name: name, Type: t, Length: cmp.Or(t.Width(), 8)}}
		for _, s := range strings.Fields(values) {
			value := col.Value{Type: t, Text: s}
			if !isBytes(t) {
				value = Convert(testEnv(), text(s), v.Column)
			}
			appendIf(&v, s != "-", value)
		}
		b.Columns = append(b.Columns, v)
	}
	add("ts", col.TypeTimestamp, "1772344800000 1772344810000 1772344820000 1772344840000 1772344860000 1772344890000")
	add("depth", col.TypeDouble, "12.5 12 - 11 10 13")
	add("litres", col.TypeInt, "40 - 44 30 52 52")
	add("mark", col.TypeVarchar, "full full low low low -")
	add("f", col.TypeFloat, "2.4 2.7 -0.0 0 - -0.29")
	add("u", col.TypeUBigInt, "18446744073709551615 18446744073709551614 0 1 - 9223372036854775808")
	add("big", col.TypeBigInt, "-9223372036854775808 -9223372036854775807 9223372036854775807 -1 0 -")
	add("n", col.TypeNChar, "水位 Tür a a\x00 - ab")
	add("j", col.TypeJSON, `{"k":2} {"k":2.0} {"k":"x"} {"k":true} {"k":9007199254740993} -`)
	return b
}

func (b *Batch) scope(e sql.Expr) (int, col.Column, error) {
	for i, v := range b.Columns {
		if r, ok := e.(*sql.Ref); ok && r.Name == v.Name {
			return i, v.Column, nil
		}
	}
	return -1, col.Column{}, nil
}

// eval evaluates the printed form of each expression, as a remote vnode would.
func (b *Batch) eval(list ...sql.Expr) (columns []col.Values) {
	for _, e := range list {
		columns = append(columns, *must(testEnv().Compile(parse(e.String()), b.scope)).Eval(b))
	}
	return columns
}

// run computes a scalar expression, an aggregate or a series over b.
func (b *Batch) run(e sql.Expr) (*col.Values, error) {
	kind := KindScalar
	c, ok := e.(*sql.Call)
	if ok && Lookup(c.Name) != nil {
		kind = Lookup(c.Name).Kind
	}
	switch kind {
	case KindAggregate:
		a, err := testEnv().BindAggregate(c, b.scope)
		if err != nil {
			return nil, err
		}
		return b.aggregate(a, Run{To: int32(b.Rows)})
	case KindSeries:
		s, err := testEnv().BindSeries(c, b.scope)
		if err != nil {
			return nil, err
		}
		all, kept, keep := &col.Values{Column: s.Column}, &col.Values{Column: s.Column}, make([]bool, b.Rows)
		err = s.Apply(all, keep, b.Columns[0].Ints, &b.eval(s.Arg)[0], 0, b.Rows)
		for i := range keep {
			if keep[i] {
				Gather(kept, all, []int32{int32(i)})
			}
		}
		return kept, err
	}
	x, err := testEnv().Compile(e, b.scope)
	if err != nil {
		return nil, err
	}
	if x.isConstant {
		b = &Batch{Rows: 1}
	}
	return x.Eval(b), nil
}

// show prints values, with floats rounded to hide differences between processors.
func show(v *col.Values, err error) string {
	if e, ok := errors.AsType[*sql.Error](err); ok {
		return fmt.Sprintf("error %#x", uint16(e.Code))
	}
	var list []string
	for i := range v.Len() {
		if value := v.Value(i); isFloat(value.Type) {
			list = append(list, fmt.Sprintf("%.6g", value.Float))
		} else {
			list = append(list, value.SQL())
		}
	}
	return strings.Join(list, " ")
}

// summarize returns the summary of rows [from, to).
func summarize(v *col.Values, from, to int) *scan.ColumnSummary {
	s := &scan.ColumnSummary{}
	var values []col.Value
	for i := from; i < to; i++ {
		if x := v.Value(i); !x.IsNull() {
			values, s.Sum.Int, s.Sum.Float = append(values, x), s.Sum.Int+x.Int, s.Sum.Float+x.Float
		}
	}
	scalar := func(x col.Value) block.Scalar { return block.Scalar{Int: x.Int, Float: x.Float, Text: x.Text} }
	if s.Nulls, s.HasValues = to-from-len(values), len(values) > 0; s.HasValues {
		s.Min, s.Max = scalar(slices.MinFunc(values, Compare)), scalar(slices.MaxFunc(values, Compare))
		s.First, s.Last = scalar(values[0]), scalar(values[len(values)-1])
	}
	return s
}

// MayMatch must never skip a matching row, and must be exact for a block of one row.
func TestMayMatch(t *testing.T) {
	b := well()
	for _, s := range []string{
		"depth = 11", "depth <> 12", "12 < depth", "litres <= 40.5", "f = 2.4", "u > 1", "big < 0", "mark >= 'g'", "litres IN (44)",
		"depth IS NULL", "litres IS NOT NULL", "depth BETWEEN 11 AND 12", "depth NOT BETWEEN 11 AND 12", "big", "depth = NULL",
	} {
		x := must(testEnv().CompileCondition(parse(s), b.scope))
		rows := x.Matches(b, nil)
		for from := range b.Rows {
			for to := from + 1; to <= b.Rows; to++ {
				want := slices.ContainsFunc(rows, func(i int32) bool { return int(i) >= from && int(i) < to })
				got := x.MayMatch(func(i int) *scan.ColumnSummary { return summarize(&b.Columns[i], from, to) }, to-from)
				if got != want && (want || to == from+1) {
					t.Errorf("%s in rows [%d, %d): got %v", s, from, to, got)
				}
			}
		}
	}
}

func TestKeysSortLikeValues(t *testing.T) {
	b := well()
	for _, v := range append(b.eval(parse("j->'k'")), b.Columns...) {
		for i := range b.Rows {
			for j := range b.Rows {
				x, y := v.Value(i), v.Value(j)
				want := int(bit(y.IsNull()) - bit(x.IsNull()))
				if !x.IsNull() && !y.IsNull() {
					want = Compare(x, y)
				}
				keyX, keyY := AppendKey(nil, nil, &v, i), AppendKey(nil, nil, &v, j)
				if bytes.Compare(keyX, keyY) != want || want != 0 && bytes.HasPrefix(keyX, keyY) {
					t.Errorf("%s and %s have the keys %x and %x", x.SQL(), y.SQL(), keyX, keyY)
				}
			}
		}
	}
}

func TestEvalDoesNotAllocate(t *testing.T) {
	b := well()
	x := must(testEnv().Compile(parse("SQRT(depth * 2 + ABS(litres)) > 3 AND NOT mark = 'low' OR mark IN ('full') OR u > 1"), b.scope))
	if n := testing.AllocsPerRun(100, func() { x.Eval(b) }); n != 0 {
		t.Errorf("%v allocations per batch", n)
	}
}

func TestCancellationInterruptsABatch(t *testing.T) {
	env, checks := testEnv(), 0
	x := must(env.Compile(parse("REPEAT('a', 60000)"), nil))
	if _, folded := x.Constant(); folded || x.RowBytes() < 60000 {
		t.Errorf("a long text is not accounted for: folded %v, %d bytes per row", folded, x.RowBytes())
	}
	env.Cancelled = func() bool { checks++; return checks > 1 }
	if v := x.Eval(&Batch{Rows: 100}); v.Len() != 100 || v.TextBytes() > 60000 {
		t.Errorf("got %d rows with %d bytes", v.Len(), v.TextBytes())
	}
}

func TestConditionalsOfColumns(t *testing.T) {
	for s, want := range map[string]string{
		"CASE WHEN litres > 50 THEN depth WHEN litres > 35 THEN f ELSE 7 END": "2.4 7 -0 7 10 13",
		"CASE WHEN depth > 11 THEN litres WHEN litres > 40 THEN big END":      "40 NULL 9223372036854775807 NULL 0 52",
		"IF(depth >= 12, n, mark)":  "'水位' 'Tür' 'low' 'low' 'low' 'ab'",
		"COALESCE(f, depth)":        "2.4 2.7 -0 0 10 -0.29",
		"COALESCE(NULL, litres, 7)": "40 7 44 30 52 52",
		"COALESCE(mark, n)":         "'full' 'full' 'low' 'low' 'low' 'ab'",
		"COALESCE(litres, NULL)":    "40 NULL 44 30 52 52",
	} {
		if got := show(well().run(parse(s))); got != want {
			t.Errorf("%s: got %s, want %s", s, got, want)
		}
	}
}

func TestCastOfColumnsAgreesWithConvert(t *testing.T) {
	b := well()
	special := col.Values{Column: doubleType, Floats: []float64{math.NaN(), math.Inf(1), -1e30, 1 << 63, -300.7, 70000.5}}
	special.Name = "special"
	b.Columns = append(b.Columns, special)
	for _, v := range b.Columns {
		for _, to := range []string{"TINYINT", "SMALLINT UNSIGNED", "INT", "BIGINT", "BIGINT UNSIGNED", "DOUBLE"} {
			got := &b.eval(parse("CAST(" + v.Name + " AS " + to + ")"))[0]
			for row := range b.Rows {
				if want := Convert(testEnv(), v.Value(row), got.Column); got.Value(row).SQL() != want.SQL() {
					t.Errorf("%s as %s: got %s, want %s", v.Value(row).SQL(), to, got.Value(row).SQL(), want.SQL())
				}
			}
		}
	}
}

func TestInAfterAnEqualRow(t *testing.T) {
	v := col.Values{Column: bigintType, Ints: []int64{0, 0, 0, 5, 5, 0}, Nulls: col.Bitmap{0b100001}}
	v.Name = "n"
	b := &Batch{Columns: []col.Values{v}, Rows: v.Len()}
	if got, want := show(b.run(parse("n IN (0, 7)"))), "NULL true true false false NULL"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRoundingToConstantDigits(t *testing.T) {
	b := well()
	b.Columns[1].Floats = []float64{math.NaN(), math.Copysign(0, -1), 0, -0.04, 1.7e308, 12.55}
	for _, call := range []string{"ROUND(depth, 1%s)", "ROUND(depth, -308%s)", "TRUNCATE(f, 1%s)", "ROUND(f, 0%s)"} {
		got, want := show(b.run(parse(fmt.Sprintf(call, "")))), show(b.run(parse(fmt.Sprintf(call, " | (ts & 0)"))))
		if got != want {
			t.Errorf("%s: got %s, want %s", call, got, want)
		}
	}
}
