package console

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// startWithSummaries starts a host with a year of summaries, whose raw rows before cut are deleted.
// Pump 1 has a spike on the 100th day and uses 24 kWh a day. Pump 2 was retired long ago.
func startWithSummaries(t *testing.T, start, cut time.Time) *programs.Cluster {
	c := startWith(t, "CREATE DATABASE plant", "CREATE DATABASE history", "CREATE DATABASE archive",
		"CREATE USER reader PASS 'a long password'", "GRANT READ ON plant.* TO reader")
	var lines strings.Builder
	for hour := 0; hour < 365*24; hour += 3 {
		at := start.Add(time.Duration(hour) * time.Hour).UnixMilli()
		fmt.Fprintf(&lines, "pumps,pump=1 flow=%.1f,kwh=%di,running=%t,mode=%q %d\n",
			50+20*math.Sin(float64(hour)/700), hour, hour%2000 < 1700, []string{"auto", "manual"}[hour/5000], at)
		if hour < 50*24 {
			fmt.Fprintf(&lines, "pumps,pump=2 flow=10 %d\n", at)
		}
	}
	fmt.Fprintf(&lines, "pumps,pump=1 flow=150 %d\n", start.Add(100*day+time.Minute).UnixMilli())
	for minute, level := range map[time.Duration]int{0: 10, 1: 10, 2: 10, 60: 50, 120: 20, 180: 20, 240: 20} {
		fmt.Fprintf(&lines, "tanks,tank=1 level=%d,filling=%t %d\n", level, minute < 2, start.Add(10*day+minute*time.Minute).UnixMilli())
	}
	for hour, opening := range map[time.Duration]int{5: 100, 26: 0, 32: 100} {
		fmt.Fprintf(&lines, "valves,valve=1 opening=%d %d\n", opening, start.Add(hour*time.Hour).UnixMilli())
	}
	for minute, heat := range map[time.Duration]int{-90: 20, -25: 20, -20: 95, -15: 20, 5: 21, 10: 22} { // the oven is cut within an hour
		fmt.Fprintf(&lines, "ovens,oven=1 heat=%d %d\n", heat, cut.Add(30*time.Minute+minute*time.Minute).UnixMilli())
	}
	writeLines(t, c, "plant", lines.String())
	await := func(statement, want string) {
		programs.AwaitAfter(t, time.Minute, statement+" returns "+want, func() (bool, string) {
			rows, err := c.Client.Query(t.Context(), statement)
			return err == nil && strings.Join(programs.Column(t, rows, "n"), "") == want, fmt.Sprint(rows, err)
		})
	}
	programs.Query(t, c.Client, "CREATE STREAM hourly INTO history.* AS SELECT _wstart, HELD_AVG(*, 366d), MIN(*), MAX(*), LAST(*) "+
		"FROM plant.* PARTITION BY tbname INTERVAL(1h)")
	await("SELECT COUNT(*) AS n FROM history.pumps WHERE _n > 0", fmt.Sprint((365+50)*8))
	await("SELECT COUNT(*) AS n FROM history.tanks WHERE _n > 0", "5")
	await("SELECT COUNT(*) AS n FROM history.valves WHERE _n > 0", "3")
	await("SELECT COUNT(*) AS n FROM history.ovens WHERE _n > 0", "2")
	awaitStreams(t, c)
	programs.Query(t, c.Client, "CREATE STREAM daily INTO archive.peaks AS SELECT _wstart, MAX(level__max) AS peak FROM history.tanks PARTITION BY tbname INTERVAL(24h)")
	await("SELECT COUNT(peak) AS n FROM archive.peaks WHERE peak = 50", "1")
	awaitStreams(t, c)
	for _, table := range []string{"pumps", "tanks", "valves"} {
		programs.Query(t, c.Client, fmt.Sprintf("DELETE FROM plant.%s WHERE _ts < %d", table, cut.UnixMilli()))
	}
	programs.Query(t, c.Client, fmt.Sprintf("DELETE FROM plant.ovens WHERE _ts < %d", cut.Add(30*time.Minute).UnixMilli()))
	return c
}

func TestTrendsOfSummaries(t *testing.T) {
	t.Parallel()
	start := time.Now().UTC().Truncate(day).Add(-365 * day)
	cut := start.Add(335*day + 12*time.Hour)
	c := startWithSummaries(t, start, cut)
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	p.expect("main", "Is it serving?")

	p.follow("db", "plant", "table", "pumps", "field", "flow", "field", "running", "field", "mode", "field", "kwh", "daily", "kwh")
	p.press("1y")
	p.expect(".panel:last-child", "Before "+cut.Format(time.DateTime), "summaries", "of each 60 min, from history.pumps")
	p.expectLines("pump=1", "pump=2", "pump=1", "pump=1", "pump=1")
	p.expect(".panel:first-child", "Before "+cut.Format(time.DateTime))
	p.expect(".states", "auto", "manual", "false")
	if spike, usual := p.peak(100.0/365), p.peak(0.5); spike < 0.8 || usual < 0.2 || usual > 0.6 {
		t.Errorf("the summaries reach %.2f of the height at the spike, and %.2f later", spike, usual)
	}
	p.captureBoth("summaries", ".u-over")

	p.followRange(cut.Add(-2*day), 4*day, "table", "pumps", "field", "kwh", "daily", "kwh")
	if got := p.csv("kwh"); strings.Count(got, `",24,`) != 5 {
		t.Errorf("want five days of 24 kWh, including the one on which the raw rows begin:\n%s", got)
	}
	p.followRange(cut.Add(-3*time.Hour), 4*time.Hour, "table", "pumps", "field", "kwh", "rate", "kwh")
	times, rates, gain, end := p.csvColumn("kwh", "time"), p.csvColumn("kwh", "mean"), 0.0, cut
	for i, text := range slices.Backward(times) {
		at, err := time.Parse(time.RFC3339, text)
		must(t, err)
		rate, err := strconv.ParseFloat(rates[i], 64)
		must(t, err)
		if at.Before(cut) {
			gain, end = gain+rate*end.Sub(at).Seconds(), at
		}
	}
	if math.Abs(gain-3) > 1e-9 {
		t.Errorf("the rates from the last summarized reading to the first raw one add up to %v kWh, want 3", gain)
	}
	p.followRange(start.Add(100*day+10*time.Minute), time.Minute, "table", "pumps", "field", "flow", "tag.pump", "1")
	p.expectLines("pump=1")
	p.pointAt(0.5)
	p.expect(".u-legend", "to 150)") // the range lies within one summary
	p.expect("main", "the mean of each 60 min,")

	p.followRange(cut.Add(-time.Hour), 2*time.Hour, "table", "ovens", "field", "heat")
	p.expect("main", "the mean of each 15 s (60 min in summaries)")
	expect.Equal(t, p.csvColumn("heat", "maximum")[:3], []string{"20", "95", "21"}, "the hour whose first rows have expired")
	expect.Equal(t, p.csvColumn("heat", "samples")[:3], []string{"1", "3", "1"})
	p.captureBoth("summaries-meet-rows", ".u-over")

	p.followRange(start, day, "table", "pumps", "field", "flow", "tag.pump", "1")
	expectOnlyRawRows := func() {
		t.Helper()
		p.expectLines("pump=1")
		if text := p.text(".panel"); strings.Contains(text, "summaries") {
			t.Errorf("want only raw rows:\n%s", text)
		}
	}
	p.press("7d")
	expectOnlyRawRows()

	p.followRange(start, 365*day, "table", "valves", "field", "opening")
	if got := p.csv("opening"); !strings.Contains(got, `",75,0,100,`) {
		t.Errorf("the valve was closed for a quarter of the second day:\n%s", got)
	}
	p.followRange(start, 365*day, "table", "tanks", "field", "level")
	if got := p.csv("level"); !strings.Contains(got, `",20.833333333333332,10,50,7,20,`) {
		t.Errorf("the hours of the tank's first day do not weigh the same:\n%s", got)
	}
	p.followRange(start.Add(10*day), time.Hour, "table", "tanks", "field", "filling")
	p.expect(".states", "true", "false") // although the hour ends with false
	p.followRange(start, 365*day, "db", "history", "table", "pumps", "field", "flow")
	if got := p.csv("flow"); !strings.Contains(got, ",150,") {
		t.Errorf("a chart of the summaries themselves lacks the spike:\n%s", got)
	}
	p.followRange(start, 365*day, "table", "tanks", "field", "level")
	programs.Query(t, c.Client, "DELETE FROM history.tanks WHERE _ts < NOW - 30d")
	p.press("10y")
	p.expect(".panel", "MAX of each 24 h, from archive.peaks")
	if got := p.csv("level"); !strings.Contains(got, ",50,") {
		t.Errorf("the daily peaks lack that of the tank's first day:\n%s", got)
	}
	expect.Equal(t, p.csvColumn("level", "minimum")[0], "", "the minimum of a stream that has none")

	expectNoBookkeeping := func(selector string) {
		t.Helper()
		p.expect(selector, "flow__max")
		if text := p.text(selector); strings.Contains(text, "_n") || strings.Contains(text, "_end") {
			t.Errorf("bookkeeping columns are listed:\n%s", text)
		}
	}
	p.follow("db", "history", "table", "pumps")
	expectNoBookkeeping(".picker")
	p.press("Values")
	expectNoBookkeeping(".values")
	p.expect(".values tr:first-child", "plant.ovens") // raw rows precede summaries

	programs.Query(t, c.Client, "DROP DATABASE archive")
	writeLines(t, c, "plant", "tanks,tank=1 level=77")
	p.follow("db", "plant", "table", "tanks", "field", "level")
	p.expect(".panel", "77", "the summaries cannot be read")

	p.MustEval(`() => localStorage.clear()`)
	p.load(c.Hosts[0].HTTP)
	p.logIn("reader", "a long password").expect("main", "Is it serving?")
	p.followRange(start, 365*day, "table", "pumps", "field", "flow")
	expectOnlyRawRows()
	p.expect(".panel", "Older values need a grant")
	p.followRange(start, 30*day, "table", "pumps", "field", "flow")
	p.expect(".panel", "Older values need a grant", "can read nothing in this range")
	p.captureSizes("summaries-grant")
	expect.Equal(t, strings.Contains(p.text(".panel"), "history"), false, "the hidden database is named")
	p.press("7d")
	expectOnlyRawRows()
	expect.Equal(t, strings.Contains(p.text(".panel"), "grant"), false, "the raw rows suffice, but a grant is asked for")
}
