package console

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file has a case of TestTrendsDetails, which compares charts with the readings, and with INCREASE in SQL.
// Times are Unix milliseconds.

type reading struct{ time, value float64 }

type meter []reading

// randomMeter returns uneven readings with silences, false zeros, resets and swaps.
func randomMeter(random *rand.Rand, start time.Time) (m meter) {
	at, value := float64(start.UnixMilli()), 5000.0
	add := func(value float64) {
		seconds := []int{60, 600, 600, 600, 3 * 3600}[random.IntN(5)]
		at += float64(1000 * (1 + random.IntN(seconds)))
		m = append(m, reading{at, value})
	}
	for range 150 {
		value += float64(random.IntN(50))
		add(value)

		switch event := random.IntN(20); {
		case event == 0:
			add(0)
		case event == 1 && value > 200:
			for range 1 + random.IntN(3) {
				add(0)
			}
			value = 1
		case event == 2 && value > 200:
			value = 100
		}
	}
	add(value + 1)
	return m
}

// increase returns what INCREASE gives for a period, through SQL. Its rules have a model of their own.
func increase(t *testing.T, c *programs.Cluster, from, to float64, rollover string) float64 {
	t.Helper()
	literal := func(ms float64) string { return time.UnixMilli(int64(ms)).UTC().Format(time.RFC3339Nano) }
	statement := fmt.Sprintf("SELECT IFNULL(SUM(INCREASE(v%s)), 0) FROM plant.totaliser WHERE _ts >= '%s' AND _ts < '%s'",
		rollover, literal(from), literal(to))
	rows := programs.Query(t, programs.Dial(t, c.Hosts[0]), statement)
	if len(rows.Data) == 0 {
		return 0
	}
	gain, err := strconv.ParseFloat(rows.Text(0, 0), 64)
	must(t, err)
	return gain
}

// extremes returns the lowest and the highest value that is held in a period.
func (m meter) extremes(from, to float64) (low, high float64) {
	low = math.Inf(1)
	for i, r := range m {
		if r.time < to && (i == len(m)-1 || m[i+1].time > from) {
			low, high = min(low, r.value), max(high, r.value)
		}
	}
	return low, high
}

type chartPoint struct{ Time, End, Mean, Min, Max float64 }

// chartPoints returns the range and the points of a chart of the field v, which is 100 pixels wide. mode is a key of counters, or "".
func (p tab) chartPoints(table, mode string, start, end float64) (from, to float64, points []chartPoint) {
	p.t.Helper()
	text := p.MustEval(`async (table, mode, from, to) => {
		const [{ loadLines }, { openSource }, { counters, windowFor }] =
			await Promise.all(['lines', 'source', 'view'].map((name) => import('./assets/trends/' + name + '.js')));
		const { signal } = new AbortController();
		const { range, lines } = await loadLines(await openSource('plant', table, signal), {
			field: 'v', filters: new Map(), counter: counters.get(mode), range: { from, to }, interval: windowFor({ from, to }, 100),
			hold: { sql: '30d', ms: 30 * 864e5 }, now: Date.now(),
		}, signal);
		return JSON.stringify({ ...range, points: lines[0]?.segments });
	}`, table, mode, start, end).Str()
	var chart struct {
		From, To float64
		Points   []chartPoint
	}
	must(p.t, json.Unmarshal([]byte(text), &chart))
	return chart.From, chart.To, chart.Points
}

func testFiguresAgainstModel(t *testing.T, c *programs.Cluster, p tab) {
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	m := randomMeter(random, time.Now().Truncate(day).Add(-30*day))
	var lines strings.Builder
	for _, r := range m {
		fmt.Fprintf(&lines, "totaliser v=%.0fi %.0f\n", r.value, r.time)
	}
	writeLines(t, c, "plant", lines.String())

	for range 12 {
		start := m[random.IntN(len(m))].time - float64(1000*random.IntN(2)*random.IntN(3600))
		end := start + float64(1000*(60+random.IntN([]int{600, 4 * 3600, 48 * 3600}[random.IntN(3)])))
		for _, mode := range []string{"", "rate", "hourly", "hourly-from-0"} {
			from, to, points := p.chartPoints("totaliser", mode, start, end)
			m.check(t, c, mode, from, to, points)
		}
	}
}

// check compares the points of a chart with the readings.
func (m meter) check(t *testing.T, c *programs.Cluster, mode string, from, to float64, points []chartPoint) {
	t.Helper()
	same := func(what string, at, got, want float64) {
		t.Helper()
		if math.Abs(got-want) > 1e-6*(1e-3+math.Abs(want)) {
			t.Errorf("mode %q from %.0f to %.0f: the %s at %.0f is %v, want %v", mode, from, to, what, at, got, want)
		}
	}

	rollover := ""
	if strings.HasSuffix(mode, "-from-0") {
		rollover = ", 0"
	}
	var total float64
	for _, point := range points {
		start, end := max(point.Time, from), min(point.End, to)
		gain := point.Mean
		switch mode {
		case "":
			low, high := m.extremes(start, end)
			same("minimum", start, point.Min, low)
			same("maximum", start, point.Max, high)
			continue
		case "rate":
			gain *= (end - start) / 1000
		}
		total += gain
		same("increase", start, gain, increase(t, c, start, end, rollover))
	}

	if mode != "" {
		same("total", from, total, increase(t, c, from, to, rollover))
	} else if len(points) == 0 && to > m[0].time {
		t.Errorf("the chart from %.0f to %.0f is empty", from, to)
	}
}
