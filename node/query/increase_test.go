package query

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file compares INCREASE with the true consumption of simulated meters that send false readings.
// It knows nothing of the rule by which INCREASE finds them.

const (
	meterTick     = 10 * time.Minute
	meterTicks    = 8 * 144
	meterRollover = 100_000
)

// faultyMeter has one reading in each tick.
type faultyMeter struct {
	name     string
	rollover string // the second argument of INCREASE
	consumed []int  // the true consumption up to each tick
	readings []int
	isUnsure []bool // the reading is false, or the data does not show that it is true
}

// newFaultyMeter returns a meter whose glitches last up to 7 hours. The true readings between two glitches last longer than either.
func newFaultyMeter(random *rand.Rand, name string) *faultyMeter {
	kind := pickOne(random, []struct {
		first, largestStep int
		wraps              bool
	}{
		{5658, 10, false}, {5658, 0, false}, {-5658, 4, false}, {40_000_000, 1000, false},
		{meterRollover - 2000, 10, true}, {50_000, 300, true},
	})
	m := &faultyMeter{name: name, isUnsure: make([]bool, meterTicks)}
	if kind.wraps {
		m.rollover = fmt.Sprint(", ", meterRollover)
	}
	for consumed := 0; len(m.consumed) < meterTicks; consumed += random.IntN(kind.largestStep + 1) {
		reading := kind.first + consumed
		if kind.wraps {
			reading %= meterRollover
		}
		m.consumed, m.readings = append(m.consumed, consumed), append(m.readings, reading)
	}

	longest := pickOne(random, []int{1, 3, 10, 40})
	pause := func() int { return 2*longest + 1 + random.IntN(pickOne(random, []int{2, 20, 300})) }
	for tick := pause(); tick+longest < meterTicks-1; tick += pause() {
		end := tick + 1 + random.IntN(longest)
		m.addGlitch(random, tick, end)
		tick = end
	}

	// In 99990, 5, 99999, 20, either 5 or 99999 is false. Both give the same total, but at different times.
	for tick := 1; tick < meterTicks && kind.wraps; tick++ {
		if (kind.first+m.consumed[tick])/meterRollover > (kind.first+m.consumed[tick-1])/meterRollover {
			for near := max(tick-2*longest, 0); near < min(tick+2*longest, meterTicks); near++ {
				m.isUnsure[near] = true
			}
		}
	}
	return m
}

// addGlitch replaces the readings [from, to). A false reading is far from the true ones, or nothing could tell them apart.
func (m *faultyMeter) addGlitch(random *rand.Rand, from, to int) {
	before, after := m.readings[from-1], m.readings[to]
	isFar := func(v, from int) bool { return 3*math.Abs(float64(v-from)) > math.Abs(float64(from))+3000 }
	shapes := []func(tick int) int{
		func(int) int { return 0 },
		func(int) int { return 99999 },
		func(int) int { return -32768 },
		func(tick int) int { return tick - from }, // the device counts from 0 until it has restored its total
		func(tick int) int { return m.readings[tick] / 2 },
		func(tick int) int { return 1000*before + m.consumed[tick] - m.consumed[from] },
		func(int) int { return random.IntN(meterRollover) },
		func(int) int { return int(random.Int32()) - 1<<30 },
	}
	shape, isMixed := pickOne(random, shapes), random.IntN(2) == 0
	for tick := from; tick < to; tick++ {
		v := shape(tick)
		for isMixed && random.IntN(2) == 0 || !isFar(v, before) || !isFar(v, after) {
			v = pickOne(random, shapes)(tick)
		}
		m.readings[tick], m.isUnsure[tick] = v, true
	}
}

func (m *faultyMeter) insert(t *testing.T, e *Engine, base time.Time, from, to int) {
	var values strings.Builder
	for tick := from; tick < to; tick++ {
		fmt.Fprintf(&values, "(%d, %d)", base.Add(time.Duration(tick)*meterTick).UnixMilli(), m.readings[tick])
	}
	run(t, e, "INSERT INTO "+m.name+" USING meters TAGS (1) VALUES "+values.String())
}

// gains returns the INCREASE of x in the ticks [from, to), by the first tick of each window.
func (m *faultyMeter) gains(t *testing.T, e *Engine, base time.Time, x string, from, to, width int) map[int]float64 {
	ms := meterTick.Milliseconds()
	statement := fmt.Sprintf("SELECT (CAST(_wstart AS BIGINT) - %d) / %d, IFNULL(INCREASE(%s%s), 0) FROM %s "+
		"WHERE ts >= %[1]d + %[6]d * %[2]d AND ts < %[1]d + %[7]d * %[2]d INTERVAL(%[8]d0m)",
		base.UnixMilli(), ms, x, m.rollover, m.name, from, to, width)
	gains := map[int]float64{}
	for _, line := range run(t, e, statement) {
		var numbers [2]float64
		for i, cell := range strings.Fields(line) {
			numbers[i], _ = strconv.ParseFloat(cell, 64)
		}
		gains[max(int(numbers[0]), from)] = numbers[1]
	}
	return gains
}

func TestIncreaseIsTrueConsumption(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	synctest.Test(t, func(t *testing.T) { // the clock stands still
		host, e := newHostPair(t, 0, 0)
		base, largePages := time.Now().Add(-meterTicks*meterTick), e.config.PageBytes
		run(t, e, "CREATE STABLE meters (ts TIMESTAMP, v BIGINT) TAGS (hall INT)")
		var meters []*faultyMeter
		for i := range 40 / shrink() {
			meters = append(meters, newFaultyMeter(random, fmt.Sprint("m", i)))
		}

		// Two thirds of the rows are in files.
		for part := range 3 {
			flushReplicas(t, host)
			for _, m := range meters {
				m.insert(t, e, base, part*meterTicks/3, (part+1)*meterTicks/3)
			}
		}

		for _, m := range meters {
			// Between any two true readings, the gains add up to the consumption.
			byTick := m.gains(t, e, base, "v", 0, meterTicks, 1)
			sums := []float64{0}
			for tick := range meterTicks {
				if !m.isUnsure[tick] && sums[tick] != float64(m.consumed[tick]) {
					earlier, later := m.readings[max(tick-60, 0):tick+1], m.readings[tick+1:min(tick+60, meterTicks)]
					t.Fatalf("INCREASE(v%s) is %v after the readings %v, want %d; the next readings are %v",
						m.rollover, sums[tick], earlier, m.consumed[tick], later)
				}
				sums = append(sums, sums[tick]+byTick[tick])
			}

			// Any other division gives the same gains, even if a range or a window ends within a glitch.
			for range 8 {
				e.config.PageBytes = pickOne(random, []int{1, largePages})
				x := pickOne(random, []string{"v", "CAST(v AS DOUBLE)", "IF(WEEKDAY(ts) < 7, v, 0)"})
				from, width := random.IntN(meterTicks), pickOne(random, []int{1, 6, 144})
				to := min(from+1+random.IntN(pickOne(random, []int{3, 30, meterTicks})), meterTicks)
				gains := m.gains(t, e, base, x, from, to, width)
				for start := from; start < to; start += width - start%width {
					want := sums[min(start+width-start%width, to)] - sums[start]
					if gains[start] != want {
						t.Fatalf("INCREASE(%s%s) of %s in the ticks [%d, %d) is %v in the window of %d ticks at %d, want %v",
							x, m.rollover, m.name, from, to, gains[start], width, start, want)
					}
				}
			}
			e.config.PageBytes = largePages
		}
	})
}
