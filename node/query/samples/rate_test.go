package samples

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"

	"github.com/tarbitrator/tarbitrator/node/route"
)

func TestChangeHasTheBitsOfPrometheus(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	special := []float64{0, -1, math.MaxFloat64, math.Inf(1), math.Inf(-1), math.Copysign(0, -1), math.NaN()}
	for round := range 900 {
		s := route.Sampling{
			Step: 1 + random.Int64N(90_000), Range: time.Duration(1+random.IntN(400_000)) * time.Millisecond,
			Function: []string{"rate", "increase", "delta"}[round%3], Offset: time.Duration(round%2) * time.Minute,
		}
		fast, original := newFunction(nil, s), newFunction(nil, s)
		original.change = nil
		fast.begin()

		points, p := make([]promql.FPoint, 200), promql.FPoint{}
		for i := range points {
			p.T, p.F = p.T+1+random.Int64N(30_000), p.F+random.Float64()-0.02
			if points[i] = p; random.IntN(60) == 0 {
				points[i].F = special[random.IntN(len(special))]
			}
		}
		for from, to, end := 0, 0, s.Step; end < min(p.T, 500*s.Step); end += s.Step {
			for ; points[to].T <= end; to++ {
			}
			for ; from < to && points[from].T <= end-s.Range.Milliseconds(); from++ {
			}
			if from == to {
				continue
			}
			got, ok, _ := fast.evaluate(points[from:to], end)
			want, wantOK, _ := original.evaluate(points[from:to], end)
			if ok != wantOK || math.Float64bits(got) != math.Float64bits(want) && !(math.IsNaN(got) && math.IsNaN(want)) {
				t.Fatalf("%+v of %v at %d: got %v, %v; want %v, %v", s, points[from:to], end, got, ok, want, wantOK)
			}
		}
	}
}
