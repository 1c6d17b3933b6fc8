package expr

import (
	"cmp"
	"math"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// A FLOAT of 2.4 is stored as 2.4000000953674316, but must match the condition = 2.4. So must
// every other literal that INSERT stores as that FLOAT, and no further one.
func TestFloatComparesAsItIsInserted(t *testing.T) {
	written := func(f float32) float64 {
		d, _ := strconv.ParseFloat(strconv.FormatFloat(float64(f), 'g', -1, 32), 64)
		return d
	}
	r := rand.New(rand.NewPCG(1, 2))
	stored := []float32{0, 2.3, 2.4, 2.7, -2.4, 1e-40, 16777216, 3.4e38}
	for range 1000 {
		stored = append(stored, math.Float32frombits(r.Uint32()&^(1<<30)))
	}
	for _, f := range stored {
		near := written(f)
		for _, literal := range []float64{near, math.Nextafter(near, 1e300), math.Nextafter(near, -1e300), float64(f), written(math.Nextafter32(f, 1)), near * 1.5, 2.4, 0.1, 1e300} {
			want := cmp.Compare(f, float32(literal))
			v, err := sql.TimeContext{}.Comparand(&sql.Literal{Value: double(literal)}, col.TypeFloat, col.Millisecond)
			if got := cmp.Compare(float64(f), v.Float); got != want || err != nil {
				t.Errorf("FLOAT %v and %v: got %d, want %d", f, literal, got, want)
			}
		}
	}
}
