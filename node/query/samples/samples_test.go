package samples

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/promql"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// The tests of package promapi compare the points with the results of Prometheus's engine.

// FuzzPoints checks that any row of a page continues a series in time order, as the engine requires.
func FuzzPoints(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	var row []byte
	for _, t := range []int64{-1, 0, 5, 5, 3, math.MaxInt64} {
		row = appendEncoded(row, promql.FPoint{T: t, F: math.NaN()})
	}
	f.Add(row)
	f.Add(row[:len(row)-1])
	f.Fuzz(func(t *testing.T, encoded []byte) {
		points := AppendPoints(nil, []promql.FPoint{{T: 0}}, encoded)
		for i := 1; i < len(points); i++ {
			if points[i].T <= points[i-1].T {
				t.Fatalf("got %v", points)
			}
		}
	})
}
