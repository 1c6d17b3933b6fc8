package query

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

func TestDistinctTimesAgreesWithASet(t *testing.T) {
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	for range 500 {
		var d distinctTimes
		seen := map[int64]bool{}
		for collides := false; !collides; {
			page := make([]int64, random.IntN(6))
			for i := range page {
				page[i] = random.Int64N(200)
				collides = collides || seen[page[i]]
				seen[page[i]] = true
			}
			if err := d.add(slices.Clone(page)); (err != nil) != collides {
				t.Fatalf("%v after %v: got %v", page, d.pages, err)
			}
		}
	}
}

// A result in time order has no limit. In another order, a row that cannot be checked is refused.
func TestDistinctTimesOfALongResult(t *testing.T) {
	const pageRows = maxKeptTimes / 4
	for _, step := range []int64{2, -2} {
		var d distinctTimes
		var last int64
		for range 12 {
			page := make([]int64, pageRows)
			for i := range page {
				last += step
				page[i] = last
			}
			if err := d.add(page); err != nil || d.kept > maxKeptTimes+pageRows {
				t.Fatalf("got %v with %d timestamps in memory", err, d.kept)
			}
		}
		for ts, want := range map[int64]string{last - step/2: "<nil>", last: "several rows", step + step/2: "add ORDER BY"} {
			if err := d.add([]int64{ts}); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("step %d, timestamp %d: got %v, want %s", step, ts, err, want)
			}
		}
	}
}
