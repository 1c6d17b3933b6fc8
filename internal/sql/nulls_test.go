package sql

import (
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// TestBulkAppendsOfNulls compares Append and AppendNulls with appending one value at a time.
func TestBulkAppendsOfNulls(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, v := range []col.Value{{Type: col.TypeInt, Int: 1}, {Type: col.TypeDouble, Float: 1}, {Type: col.TypeVarchar, Text: "a"}} {
		column := col.Column{Type: v.Type}
		src, got, want := col.Values{Column: column}, col.Values{Column: column}, col.Values{Column: column}
		for i := range 400 {
			if i < 300 && (i < 140 || random.IntN(20) == 0) {
				src.AppendNull()
			} else {
				src.AppendValue(v)
			}
		}
		for range 200 {
			from := random.IntN(src.Len())
			to := from + random.IntN(src.Len()-from)
			got.Append(&src, from, to)
			for i := from; i < to; i++ {
				want.AppendValue(src.Value(i))
			}
			nulls := random.IntN(2) * random.IntN(150)
			got.AppendNulls(nulls)
			for range nulls {
				want.AppendNull()
			}
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("the columns of type %s differ", v.Type)
		}
	}
}
