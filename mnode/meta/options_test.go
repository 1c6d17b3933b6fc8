package meta

import (
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzRetention checks that any option value, which may come from another cluster, yields a valid
// budget.
func FuzzRetention(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("18014398509481984") // 2^64 bytes
	f.Add("x")
	f.Fuzz(func(t *testing.T, text string) {
		o := Options{Others: []Option{{OptionRetention, text}}}
		if got := o.RetentionBytes(1 << 30); got == 0 || got > math.MaxInt64 {
			t.Errorf("got %d", got)
		}
	})
}
