package tsbs

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// plantEpoch is the midnight two days ago, so that the systems treat a plant's data as recent.
var plantEpoch = (int(time.Now().UnixMilli())/day - 2) * day

// nanosecondDatabase has the precision that Telegraf's databases have.
const nanosecondDatabase = "PRECISION 'ns' VGROUPS "

func round(v float64, digits int) float64 {
	return math.Round(v*math.Pow10(digits)) / math.Pow10(digits)
}

// walk returns a random walk that drifts back to its start, rounded to digits.
func walk(random *rand.Rand, n int, start, step float64, digits int) []float64 {
	values, v := make([]float64, n), start
	for i := range values {
		v += step*random.NormFloat64() + (start-v)/2000
		values[i] = round(v, digits)
	}
	return values
}

// processValues returns slowly changing readings with two decimals.
func processValues(random *rand.Rand, n int) []float64 { return walk(random, n, 50, 0.03, 2) }

// lineRequests returns the points [from, to) of all sensors. A request has one point of up to 1,000 sensors.
func lineRequests(sensors, from, to int, appendLine func(b []byte, sensor, point int) []byte) (bodies [][]byte) {
	const batchLines = 1000
	for point := from; point < to; point++ {
		for first := 0; first < sensors; first += batchLines {
			var b []byte
			for sensor := first; sensor < min(sensors, first+batchLines); sensor++ {
				b = append(appendLine(b, sensor, point), '\n')
			}
			bodies = append(bodies, b)
		}
	}
	return bodies
}

// A signal generates the values of one sensor.
type signal struct {
	name     string
	stepMS   int
	jitterMS int
	values   func(random *rand.Rand, n int) []float64
}

var signals = []signal{
	{"two decimals", second, 0, processValues},
	{"two decimals with jittered times", second, 20, processValues},
	{"32-bit floats sent as doubles", second, 0, func(random *rand.Rand, n int) (values []float64) {
		for _, v := range processValues(random, n) {
			values = append(values, float64(float32(v)))
		}
		return values
	}},
	{"scaled counts of a converter", second, 0, func(random *rand.Rand, n int) (values []float64) {
		for _, count := range walk(random, n, 13000, 3, 0) {
			values = append(values, count*100/27648)
		}
		return values
	}},
	{"a switch that rarely changes", second, 0, func(random *rand.Rand, n int) (values []float64) {
		phase := random.IntN(1500)
		for i := range n {
			values = append(values, float64((i+phase)/1500%2))
		}
		return values
	}},
	{"two decimals every hour", hour, 0, processValues},
}

func measureStored(t *testing.T, r *report, sizes []int) {
	const sensors, meanOfFast = 20, "mean of the signals of one second, bytes per value"
	points, random := sizes[0], rand.New(rand.NewPCG(1, 2))
	perValue := map[string][]float64{}
	for _, kind := range signals {
		var values [sensors][]float64
		for i := range values {
			values[i] = kind.values(random, points)
		}
		start := plantEpoch + points*(second-kind.stepMS) // all signals end together
		bodies := lineRequests(sensors, 0, points, func(b []byte, sensor, point int) []byte {
			at := start + point*kind.stepMS + random.IntN(kind.jitterMS+1)
			return fmt.Appendf(b, "plant,sensor=s%d value=%v %d", sensor, values[sensor][point], at)
		})
		t.Run(kind.name, func(t *testing.T) {
			for _, s := range append(startPairsWith(t, nanosecondDatabase+"1"), startVictoria(t)...) {
				if s.pair != nil {
					s.trickle(bodies)
					s.flush()
					s.checkExact("SELECT `value` FROM plant WHERE sensor = 's0' ORDER BY _ts", values[0])
				} else {
					s.writeLines([][]byte{slices.Concat(bodies...)}, 1) // the size after a merge does not depend on the requests
					s.forceMerge()
				}
				size := s.storedBytes() / float64(sensors*points)
				r.add(kind.name+", bytes per value", s, size)
				if kind.stepMS == second {
					perValue[s.name] = append(perValue[s.name], size)
				}
			}
		})
	}
	for name, all := range perValue {
		r.add(meanOfFast, &system{name: name}, mean(all))
	}
}

// trickle writes lines with random pauses. A pair stores the time of each write, and regular times
// would compress better than a collector's.
func (s *system) trickle(bodies [][]byte) {
	c := conn{address: s.address}
	defer c.close()
	for _, body := range bodies {
		s.must(c.write(linesPath, body))
		time.Sleep(rand.N(3 * time.Millisecond))
	}
}

// checkExact is like check for one column, but allows no rounding error.
func (s *system) checkExact(statement string, want []float64) {
	got, err := s.result(query{sql: statement})
	s.must(err)
	if !slices.EqualFunc(got, want, func(row []any, v float64) bool { return row[0] == v }) {
		s.t.Errorf("%s: %s does not return the values that were written", s.name, statement)
	}
}

// forceMerge makes VictoriaMetrics merge all its files.
func (s *system) forceMerge() {
	s.flush()
	s.trigger("/internal/force_merge")
	s.settle()
	s.flush()
}
