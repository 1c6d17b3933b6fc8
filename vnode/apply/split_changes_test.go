package apply

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/vnode/block"
)

func TestChangesCoverNotedRanges(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 200 {
		c, noted := Changes{}, make([]block.Range, 12)
		for i := range noted {
			from := rng.Int64N(200) - 100
			noted[i] = block.Range{From: from, To: from + 1 + rng.Int64N(20)}
			c.RecordRows(1, noted[i], 1)
		}
		for _, r := range noted {
			if got := c[1].Spans; len(got) > maxSpans || !slices.ContainsFunc(got, func(s block.Range) bool { return s.From <= r.From && r.To <= s.To }) {
				t.Fatalf("got %v of %v", got, noted)
			}
		}
	}
}
