package block

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// randomSparseRows returns count rows with a random subset of a schema's columns, in random order.
func randomSparseRows(r *rand.Rand, live []col.Column, from int64, count int) *col.Rows {
	rows := &col.Rows{}
	for i := range count {
		rows.Timestamps = append(rows.Timestamps, from+int64(i))
	}
	for _, at := range r.Perm(len(live))[:r.IntN(len(live)+1)] {
		v := col.Values{Column: live[at]}
		for range count {
			if r.IntN(4) == 0 {
				v.AppendNull()
				continue
			}
			n := r.Int64N(1000)
			v.AppendValue(col.Value{Type: v.Type, Int: n, Float: float64(n) / 8, Text: fmt.Sprint(n)})
		}
		rows.Columns = append(rows.Columns, v)
	}
	return rows
}

// appendWithNulls appends rows to dst, which has all columns. Missing columns are filled with NULL.
func appendWithNulls(dst, rows *col.Rows) {
	dst.Timestamps = append(dst.Timestamps, rows.Timestamps...)
	for i := range dst.Columns {
		to := &dst.Columns[i]
		at := slices.IndexFunc(rows.Columns, func(v col.Values) bool { return v.Name == to.Name })
		if at < 0 {
			to.AppendNulls(rows.Len())
		} else {
			to.Append(&rows.Columns[at], 0, rows.Len())
		}
	}
}

// Rows that name only some columns decode to the same values as rows that spell
// out NULL for the others, also if a statement names the table twice.
func TestSparseRowsKeepTheirValues(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	columns := []col.Column{{Name: "ts", Type: col.TypeTimestamp}}
	for i := range 19 {
		kind := []col.Type{col.TypeBigInt, col.TypeDouble, col.TypeVarchar}[i%3]
		columns = append(columns, col.Column{Name: fmt.Sprint("c", i), Type: kind, Length: 8})
	}
	live := columns[1:]
	for range sample.Size(2000, 200) {
		first := randomSparseRows(r, live, 0, 1+r.IntN(20))
		p, err := ArrangeRows(live, indexIn(live), first)
		if err != nil {
			t.Fatal(err)
		}
		full := col.NewRows(live, 0)
		appendWithNulls(full, first)
		if r.IntN(2) == 0 {
			second := randomSparseRows(r, live, 1000, 1+r.IntN(20))
			o, err := ArrangeRows(live, indexIn(live), second)
			if err != nil {
				t.Fatal(err)
			}
			if p, err = ConcatRows([]SparseRows{p, o}, live); err != nil {
				t.Fatal(err)
			}
			appendWithNulls(full, second)
		}
		got, _, err := decodeAll(new(Encoder).AppendSparseRows(nil, &p, len(live), 0, p.Rows.Len(), 1, nil), live)
		if err == nil {
			err = sameRows(got, full)
		}
		if err != nil {
			t.Fatalf("%d rows with places %v: %v", p.Rows.Len(), p.Indexes, err)
		}
	}
}

// A statement that names another column of a wide table in each row is refused, because every row
// would be padded to all columns.
func TestNullPaddingIsBounded(t *testing.T) {
	columns := []col.Column{{Name: "ts", Type: col.TypeTimestamp}}
	for i := range 4000 {
		columns = append(columns, col.Column{Name: fmt.Sprint("c", i), Type: col.TypeBigInt})
	}
	live := columns[1:]
	var all []SparseRows
	for i := range 4000 {
		rows := &col.Rows{Timestamps: []int64{int64(i)}, Columns: []col.Values{{Column: live[i], Ints: []int64{1}}}}
		p, err := ArrangeRows(live, indexIn(live), rows)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	if _, err := ConcatRows(all, live); !errors.Is(err, fault.ErrTooLarge) {
		t.Errorf("16 million NULLs for 4,000 values: got %v, want ErrTooLarge", err)
	}
	if _, err := ConcatRows(all[:200], live); err != nil {
		t.Errorf("200 rows: %v", err)
	}
}

func indexIn(columns []col.Column) func(string) int {
	return func(name string) int {
		return slices.IndexFunc(columns, func(c col.Column) bool { return c.Name == name })
	}
}

func TestArrangeRowsRefusals(t *testing.T) {
	schema, n := []col.Column{doubleColumn, intColumn}, intRows(1).Columns[0]
	for want, columns := range map[error][]col.Values{
		fault.ErrNoColumn:     {{Column: textColumn}},
		fault.ErrWrongType:    {{Column: col.Column{Name: "v", Type: col.TypeBigInt}, Ints: n.Ints}},
		fault.ErrBadStatement: {n, n},
	} {
		if _, err := ArrangeRows(schema, indexIn(schema), &col.Rows{Timestamps: []int64{0}, Columns: columns}); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	p, err := ArrangeRows(schema, indexIn(schema), &col.Rows{Timestamps: []int64{0}, Columns: []col.Values{{Column: doubleColumn}, n}})
	if err != nil || !slices.Equal(p.Indexes, []int{1}) {
		t.Errorf("a column without values: got the columns %v, %v, want it left out", p.Indexes, err)
	}
}
