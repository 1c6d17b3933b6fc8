package console

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/proto"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file has the cases of TestPagesTellTheTruth in which a page could show something other than what was stored.

func testTagsInQuery(t *testing.T, c *programs.Cluster, p tab) {
	programs.Query(t, c.Client, "CREATE STABLE plant.blowers (ts TIMESTAMP, rpm INT) TAGS (fan INT)")
	for i := range 8 {
		programs.Query(t, c.Client, fmt.Sprintf("INSERT INTO plant.fan%d USING plant.blowers TAGS (%[1]d) VALUES (TODAY() - %dh, %d)",
			i%2, 11*i, 900+100*(i%2)+9*i))
	}
	p.press("Query")
	for statement, want := range map[string]string{
		"SELECT * FROM plant.blowers": "fan=0 rpm\nfan=1 rpm",
		"SELECT _wstart, fan AS n, MAX(rpm) AS top FROM plant.blowers PARTITION BY fan INTERVAL(1d)": "n=0 top\nn=1 top",
	} {
		p.run(statement + " ORDER BY 1, 2")
		p.expect(".result", " rows in ")
		p.MustEval(`() => {
			window.drawn = '';
			window.fillText ??= CanvasRenderingContext2D.prototype.fillText;
			CanvasRenderingContext2D.prototype.fillText = function (text, ...rest) { drawn += ' ' + text; fillText.call(this, text, ...rest) };
		}`)
		p.press("Chart")
		p.expect(".u-legend", strings.Split(want, "\n")...)
		expect.Equal(t, strings.Count(p.text(".u-label"), "\n"), 2, "lines of "+statement)
		date := time.Now().UTC().Add(-day).Format("Jan 2")
		programs.Await(t, "the axis has "+date, func() bool { return strings.Contains(p.MustEval(`() => drawn`).Str(), date) })
	}
	p.captureSizes("query-tags")

	programs.Query(t, c.Client, "CREATE STABLE plant.badges (ts TIMESTAMP, v INT) TAGS (info JSON)")
	programs.Query(t, c.Client, `INSERT INTO plant.badge USING plant.badges TAGS ('{"id":9007199254740993}') VALUES (NOW, 1)`)
	p.run("SELECT info FROM plant.badges")
	p.expect(".result", `{"id":9007199254740993}`)
	p.follow("db", "plant", "table", "badges", "field", "v")
	p.expectLines("id=9007199254740993")
}

// On each day, the valve is open for ten minutes. It is then closed, and silent until the next day.
func testSharesWithShortHold(t *testing.T, c *programs.Cluster, p tab) {
	start := time.Now().Truncate(day).Add(-5 * day)
	var lines strings.Builder
	for at := start; at.Before(start.Add(3 * day)); at = at.Add(day) {
		fmt.Fprintf(&lines, "valve passes=true,position=\"open\" %d\n", at.UnixMilli())
		fmt.Fprintf(&lines, "valve passes=false,position=\"closed\" %d\n", at.Add(10*time.Minute).UnixMilli())
	}
	fmt.Fprintf(&lines, "valve passes=true,position=\"open\" %d\n", start.Add(3*day).UnixMilli())
	writeLines(t, c, "plant", lines.String())

	for _, length := range []time.Duration{4 * day, 40 * day, 400 * day} { // true for 3 × 10 + 60 of 270 minutes
		p.followRange(start.Add(4*day-length), length, "table", "valve", "field", "passes", "field", "position", "hold", "1h")
		p.expect(".states", "true 33%", "false 67%", "open 33%", "closed 67%")
	}
	p.captureSizes("short-hold")
}

func testHoursOfKolkata(t *testing.T, c *programs.Cluster, p tab) {
	start := time.Date(time.Now().Year()-1, 3, 2, 0, 30, 0, 0, time.UTC) // 06:00 there
	for hour, reading := range []int{100, 110, 130, 160} {
		writeLines(t, c, "plant", fmt.Sprintf("looms kwh=%d %d", reading, start.Add(time.Duration(hour)*time.Hour).UnixMilli()))
	}
	must(t, proto.EmulationSetTimezoneOverride{TimezoneID: "Asia/Kolkata"}.Call(p))
	p.followRange(start, 3*time.Hour, "table", "looms", "field", "kwh", "hourly", "kwh")
	p.reload()
	expect.Equal(t, p.csvColumn("kwh", "increase"), []string{"10", "20", "30"})
	expect.Equal(t, p.csvColumn("kwh", "time")[0][len("2006-01-02T"):], "06:00:00.000+05:30")
	p.captureSizes("hours-of-kolkata")

	must(t, proto.EmulationSetTimezoneOverride{TimezoneID: "UTC"}.Call(p))
	p.reload()
}

func testLinksFromValues(t *testing.T, c *programs.Cluster, p tab) {
	writeLines(t, c, "plant", "gauges,hall=h3,gauge=3 bar=4.25\ngauges,hall=h3,gauge=4 bar=1")
	programs.Query(t, c.Client, "CREATE DATABASE scraped")
	post(t, c, "/prometheus/v1/remote_write/scraped", load.RemoteSample(time.Now(), math.Float64bits(5), "__name__", "jams_total", "job", "j"))

	p.press("Values")
	p.search("values", "hall=h3, gauge=3")
	programs.AwaitSeen(t, "the label finds its series", func() (bool, string) { return p.text(".values b") == "4.25", p.text("main") })
	p.search("values", "jams")
	p.press("jams_total")
	p.expect(".panel > .row", "· per second")
}
