package col

import (
	"math/big"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzConvert checks that a converted text fits its column, and that an integer is at most a half from what the text spells.
func FuzzConvert(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range []string{"127", "-128.5", "9007199254740993", "1e19", "0x7f", "12,5", `\x01`, `{"a":1,"a":2}`, "true", "null"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		for to := TypeBool; to <= TypeGeometry; to++ {
			if !to.Valid() {
				continue
			}
			c := &Column{Type: to, Length: 32}
			got, err := Constant{Value: Value{Type: TypeVarchar, Text: s}}.Convert(c)
			if err != nil || got.IsNull() {
				continue
			}
			if err := c.CheckValue(got); err != nil || got.Type != to {
				t.Errorf("%q as %s: got %+v: %v", s, to, got, err)
			}

			want, _, err := big.ParseFloat(s, 10, 256, big.ToNearestEven)
			if err != nil || !to.Integer() {
				continue
			}
			exact, _, _ := big.ParseFloat(got.SQL(), 10, 256, big.ToNearestEven)
			if off, _ := exact.Sub(exact, want).Float64(); off < -0.500001 || off > 0.500001 {
				t.Errorf("%q as %s: got %s", s, to, got.SQL())
			}
		}
	})
}
