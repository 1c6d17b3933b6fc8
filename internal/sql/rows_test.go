package sql

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

func TestRowsAppend(t *testing.T) {
	_, batches, err := readAll("INSERT INTO t (ts, s, f64, i8) VALUES (1, 'one', 1.5, NULL) (2, NULL, NULL, 2) (3, '', 3, 3)")
	if err != nil {
		t.Fatal(err)
	}
	src := batches[0]
	var columns []col.Column
	for i := range src.Columns {
		columns = append(columns, src.Columns[i].Column)
	}
	dst := col.NewRows(columns, 2)
	dst.Append(src, 1, 3)
	dst.Append(src, 0, 1)
	dst.Append(src, 0, 0)
	if dst.Len() != 3 {
		t.Fatalf("got %d rows, want 3", dst.Len())
	}
	for i, from := range []int{1, 2, 0} {
		for c := range everyType {
			if got, want := cell(dst, i, c), cell(src, from, c); got != want {
				t.Errorf("row %d, column %s: got %s, want %s", i, everyType[c].Name, got, want)
			}
		}
	}
	dst.Reset()
	dst.Append(src, 2, 3)
	if got, want := printRows(dst), "(3,NULL,3,"; dst.Len() != 1 || got[len("INSERT INTO t VALUES "):][:len(want)] != want {
		t.Errorf("after Reset: got %s", got)
	}
}
