package changelog

import (
	"encoding/json"
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// Every value survives the way into a record, to another host, and back into its column.
func FuzzLoggedValue(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(uint64(1<<53+1), "9007199254740993")
	f.Add(uint64(math.MaxUint64), "\xff\x00")
	f.Add(uint64(0x15ae43fd), "") // as a FLOAT, its shortest decimal rounds to another one through a DOUBLE
	f.Add(uint64(1<<63), `{"Number":1,"Text":"AA=="}`)

	f.Fuzz(func(t *testing.T, bits uint64, s string) {
		var arbitrary logged
		if arbitrary.UnmarshalJSON([]byte(s)) == nil {
			arbitrary.as(col.Column{Type: col.TypeTinyInt})
		}

		for _, v := range []col.Value{
			{Type: col.TypeBigInt, Int: int64(bits)}, {Type: col.TypeUBigInt, Int: int64(bits)},
			{Type: col.TypeDouble, Float: math.Float64frombits(bits)},
			{Type: col.TypeFloat, Float: float64(math.Float32frombits(uint32(bits)))},
			{Type: col.TypeVarBinary, Text: s[:min(len(s), col.MaxVarcharBytes)]},
		} {
			if math.IsNaN(v.Float) || math.IsInf(v.Float, 0) { // no table stores them
				continue
			}
			var received logged
			sent, err := json.Marshal(loggedFrom(loggedOf(v).columns()))
			if err == nil {
				err = received.UnmarshalJSON(sent)
			}
			got, ok := received.as(col.Column{Type: v.Type, Length: col.MaxVarcharBytes})
			if err != nil || !ok || got != v || math.Signbit(got.Float) != math.Signbit(v.Float) {
				t.Errorf("%+v has become %+v, %v, %v", v, got, ok, err)
			}
		}
	})
}
