package vnode

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// randomSparseRows returns count rows with a random subset of a schema's columns, in random order.
func randomSparseRows(r *rand.Rand, s *Schema, from int64, count int) *sql.Rows {
	rows := &sql.Rows{}
	for i := range count {
		rows.Timestamps = append(rows.Timestamps, from+int64(i))
	}
	for _, at := range r.Perm(len(s.Live()))[:r.IntN(len(s.Live())+1)] {
		v := sql.Values{Column: s.Live()[at]}
		for range count {
			if r.IntN(4) == 0 {
				v.AppendNull()
				continue
			}
			n := r.Int64N(1000)
			v.AppendValue(sql.Value{Type: v.Type, Int: n, Float: float64(n) / 8, Text: fmt.Sprint(n)})
		}
		rows.Columns = append(rows.Columns, v)
	}
	return rows
}

// appendWithNulls appends rows to dst, which has all columns. Missing columns are filled with NULL.
func appendWithNulls(dst, rows *sql.Rows) {
	dst.Timestamps = append(dst.Timestamps, rows.Timestamps...)
	for i := range dst.Columns {
		to := &dst.Columns[i]
		at := slices.IndexFunc(rows.Columns, func(v sql.Values) bool { return v.Name == to.Name })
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
	columns := []sql.Column{{Name: "ts", Type: sql.TypeTimestamp}}
	for i := range 19 {
		kind := []sql.Type{sql.TypeBigInt, sql.TypeDouble, sql.TypeVarchar}[i%3]
		columns = append(columns, sql.Column{Name: fmt.Sprint("c", i), Type: kind, Length: 8})
	}
	s := newSchema(columns, nil, 1, 0)
	for range 2000 {
		first := randomSparseRows(r, s, 0, 1+r.IntN(20))
		p, err := arrangeRows(s.Live(), first)
		if err != nil {
			t.Fatal(err)
		}
		full := sql.NewRows(s.Live(), 0)
		appendWithNulls(full, first)
		if r.IntN(2) == 0 {
			second := randomSparseRows(r, s, 1000, 1+r.IntN(20))
			o, err := arrangeRows(s.Live(), second)
			if err != nil {
				t.Fatal(err)
			}
			if p, err = concatRows([]sparseRows{p, o}, s.Live()); err != nil {
				t.Fatal(err)
			}
			appendWithNulls(full, second)
		}
		got, _, err := decodeAll(new(encoder).appendSparseRows(nil, &p, len(s.Live()), 0, p.rows.Len(), 1, nil), s.Live())
		if err == nil {
			err = sameRows(got, full)
		}
		if err != nil {
			t.Fatalf("%d rows with places %v: %v", p.rows.Len(), p.indexes, err)
		}
	}
}

// A statement that names another column of a wide table in each row is refused, because every row
// would be padded to all columns.
func TestNullPaddingIsBounded(t *testing.T) {
	columns := []sql.Column{{Name: "ts", Type: sql.TypeTimestamp}}
	for i := range 4000 {
		columns = append(columns, sql.Column{Name: fmt.Sprint("c", i), Type: sql.TypeBigInt})
	}
	s := newSchema(columns, nil, 1, 0)
	var all []sparseRows
	for i := range 4000 {
		rows := &sql.Rows{Timestamps: []int64{int64(i)}, Columns: []sql.Values{{Column: s.Live()[i], Ints: []int64{1}}}}
		p, err := arrangeRows(s.Live(), rows)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	if _, err := concatRows(all, s.Live()); !errors.Is(err, ErrTooLarge) {
		t.Errorf("16 million NULLs for 4,000 values: got %v, want ErrTooLarge", err)
	}
	if _, err := concatRows(all[:200], s.Live()); err != nil {
		t.Errorf("200 rows: %v", err)
	}
}
