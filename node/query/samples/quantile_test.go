package samples

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"

	"github.com/tarbitrator/tarbitrator/node/route"
)

func TestQuantileHasTheBitsOfPrometheus(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	special := []float64{0, 1, 1, -1, math.MaxFloat64, math.Inf(1), math.Inf(-1), math.Copysign(0, -1), math.NaN()}
	for _, fraction := range []float64{0, 0.1, 1.0 / 3, 0.5, 0.95, 0.999, math.Nextafter(1, 0), 1} {
		s := route.Sampling{Step: 1, Range: time.Hour, Function: "quantile_over_time", Argument: fraction}
		fast, original := newFunction(nil, s), newFunction(nil, s)
		original.quantile = nil

		for range 500 {
			window := make([]promql.FPoint, 1+random.IntN(60))
			allowed := special[:1+random.IntN(len(special))]
			specialShare := random.Float64()
			for i := range window {
				window[i].F = random.NormFloat64()
				if random.Float64() < specialShare {
					window[i].F = allowed[random.IntN(len(allowed))]
				}
			}

			got, ok, err := fast.evaluate(window, 0)
			want, _, wantErr := original.evaluate(window, 0)
			if err != nil || wantErr != nil || !ok || math.Float64bits(got) != math.Float64bits(want) {
				t.Fatalf("quantile %v of %v: got %v, %v; want %v, %v", fraction, window, got, err, want, wantErr)
			}
		}
	}
}
