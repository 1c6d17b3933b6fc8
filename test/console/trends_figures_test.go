package console

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/proto"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file has cases of TestTrendsDetails.

// A pump is sampled at second 20, so each window of 30 s begins with a held value.
func testSamplesBetweenWindows(t *testing.T, c *programs.Cluster, p tab) {
	start := time.Now().Truncate(day).Add(-day)
	flow := func(minute int) string { return []string{"308", "0", "77.7"}[(minute+3)%3] }
	var lines strings.Builder
	for minute := -1; minute < 210; minute++ {
		fmt.Fprintf(&lines, "well flow=%s %d\n", flow(minute), start.Add(time.Duration(60*minute+20)*time.Second).UnixMilli())
	}
	writeLines(t, c, "plant", lines.String())

	p.followRange(start, 210*time.Minute, "table", "well", "field", "flow")
	p.expect("main", "each 30 s")
	expect.Equal(t, p.csvColumn("flow", "minimum"), slices.Repeat([]string{"77.7", "308", "0", "0", "0", "77.7"}, 70))
	expect.Equal(t, p.csvColumn("flow", "maximum"), slices.Repeat([]string{"308", "308", "308", "0", "77.7", "77.7"}, 70))
}

func testExactValues(t *testing.T, c *programs.Cluster, p tab) {
	ahead := time.Now().Add(time.Hour)
	writeLines(t, c, "plant", fmt.Sprintf("odd serial=9007199254740993i,remark=\"=1+1\"\nodd early=42 %d", ahead.UnixMilli()))
	p.followRange(ahead.Add(-2*time.Hour), 3*time.Hour, "table", "odd", "field", "serial", "field", "early", "field", "remark")
	p.expect(".u-legend", "9,007,199,254,740,993")
	expect.Equal(t, p.csvColumn("serial", "latest")[0], "9007199254740993")
	expect.Equal(t, p.csvColumn("early", "minimum"), []string{"42"}, "the value of a sender whose clock is ahead")
	expect.Equal(t, p.csvColumn("remark", "latest"), []string{"'=1+1"})
	p.expect(".panel:last-child", "1 text has an apostrophe")

	start := time.Now().Truncate(day).Add(-day)
	programs.Query(t, c.Client, "CREATE TABLE plant.single (ts TIMESTAMP, v FLOAT)")
	programs.Query(t, c.Client, fmt.Sprintf("INSERT INTO plant.single VALUES (%d, 77.7)", start.UnixMilli()))
	p.followRange(start, time.Hour, "table", "single", "field", "v")
	for _, column := range []string{"mean", "minimum", "maximum", "latest"} {
		expect.Equal(t, slices.Compact(p.csvColumn("v", column)), []string{"77.7"}, "the "+column+" of a FLOAT")
	}
}

func testChartOfQuery(t *testing.T, c *programs.Cluster, p tab) {
	programs.Query(t, c.Client, "CREATE TABLE plant.press (ts TIMESTAMP, strokes BIGINT, busy BOOL)")
	programs.Query(t, c.Client, "INSERT INTO plant.press VALUES (NOW - 3m, 1, true) (NOW - 2m, 2, false) (NOW - 1m, 9007199254740993, true)")
	p.press("Query")
	p.run("SELECT * FROM plant.press")
	p.press("Chart")
	p.expect(".u-legend", "9007199254740993")
	expect.Equal(t, strings.TrimSpace(p.text(".u-series:not(:first-child) .u-label")), "strokes")
	p.captureSizes("query-chart-exact")

	var lines strings.Builder
	for i := range 30 {
		fmt.Fprintf(&lines, "mill load=%d,mode=%q %d\n", 50+i, []string{"auto", "manual"}[i/10%2], time.Now().UnixMilli()-int64(60000*i))
	}
	writeLines(t, c, "plant", lines.String())
	p.run("SELECT _ts, `load`, `mode` FROM plant.mill")
	p.expect(".result", "30 rows")
	p.press("Chart")
	p.expect(".u-legend", "auto load", "manual load")
	p.captureSizes("query-chart-states")

	// The legend must not put the last value of a series that has ended at the time of the others.
	p.run(`SELECT CAST('2026-03-01' AS TIMESTAMP) AS ts, 'old' AS meter, 982 AS m3
		UNION ALL SELECT CAST('2026-03-09' AS TIMESTAMP), 'new', 2298`)
	p.expect(".result", "2 rows")
	p.press("Chart")
	p.expect(".u-legend", "2026-03-09 00:00:00", "982 (at 2026-03-01 00:00:00)")
	expect.Equal(t, strings.Count(p.text(".u-legend"), "(at "), 1, "values of another time")
	p.captureSizes("query-chart-ended")
}

func testLimitDialog(t *testing.T, c *programs.Cluster, p tab) {
	writeLines(t, c, "plant", "vats,vat=1 heat=60\nvats,vat=2 heat=70")
	fill := func(name, value string) {
		p.MustElement("dialog [name=" + name + "]").MustSelectAllText().MustInput(value)
	}
	for _, vat := range []string{"1", "2"} {
		p.follow("db", "plant", "table", "vats", "field", "heat", "tag.vat", vat)
		p.press("Limit: heat")
		fill("limit", "80")
		fill("until", "90")
		p.expect("dialog", "Enter at most 80")
		p.press("Set the limit")
		p.captureSizes("limit-refused")

		// The second click may come before the answer, or after it.
		fill("until", "75")
		p.MustElement("dialog .primary").MustEval(`() => { this.click(); this.click() }`)
		p.expect("dialog", "The limit is set.", "Drop")
		p.press("Set the limit")
		expect.Equal(t, p.text("dialog .notice.bad"), "")
		p.captureSizes("limit-set")
		p.press("Close")
	}
	expect.Equal(t, programs.Column(t, programs.Query(t, c.Client, "SHOW ALARM RULES"), "sql"), []string{
		"CREATE ALARM vats_heat_1 ON plant.vats WHEN heat > 80 AND vat IN ('1') FOR 1m UNTIL heat < 75",
		"CREATE ALARM vats_heat_2 ON plant.vats WHEN heat > 80 AND vat IN ('2') FOR 1m UNTIL heat < 75",
	})

	// A lower limit leaves the old level of clearing on the wrong side.
	p.press("Alarms")
	p.press("Change: vats_heat_1")
	p.MustElement("dialog input").MustSelectAllText().MustInput("72")
	p.expect("dialog", "Enter at most 72")
	p.captureSizes("limit-change-refused")
	expect.Equal(t, p.MustEval(`() => document.querySelector('dialog form').checkValidity()`).Bool(), false, "the form can be saved")
	p.press("Close")

	// Of the tables that this account may read, the history of the alarms is the first in the alphabet.
	programs.Query(t, c.Client, "CREATE USER viewer PASS 'a long password'")
	programs.AwaitCell(t, c.Client, "SELECT COUNT(*) AS n FROM alarm_log.history", "n", "0")
	for _, tables := range []string{"alarm_log.*", "plant.vats"} {
		programs.Query(t, c.Client, "GRANT READ ON "+tables+" TO viewer")
	}
	p.MustEval(`async () => (await import('./assets/api.js')).logIn('viewer', 'a long password', false)`)
	p.follow()
	p.expect("main", "This chart is an example", "plant.vats")
	p.MustEval(`async () => (await import('./assets/api.js')).logIn('root', 'taosdata', false)`)
}

// The second click of a double click may come after the answer to the first.
func testDoubleClicks(t *testing.T, _ *programs.Cluster, p tab) {
	clickAgain := func() { must(t, p.Mouse.Click(proto.InputMouseButtonLeft, 2)) }
	p.press("Query")
	p.MustElement("textarea").MustSelectAllText().MustInput("CREATE TABLE plant.once (ts TIMESTAMP, a INT, b INT)")
	p.click("Run")
	p.expect(".result", "affected_rows")
	clickAgain()
	expect.Equal(t, strings.Contains(p.text(".result"), "affected_rows"), true, "the result stays")

	// The next chart moves under the pointer.
	p.followRange(time.Now().Truncate(day), 8*time.Hour, "table", "once", "field", "a", "field", "b")
	p.expect(".panel:last-child", "no value")
	p.click("Remove: a")
	clickAgain()
	expect.Equal(t, p.text(".panel h2"), "b")

	p.click("Zoom in")
	clickAgain()
	expect.Equal(t, p.MustEval(`() => location.hash.match(/T\d\d/g).join()`).Str(), "T03,T05", "the range after two steps of zoom")
}

// In Berlin, the clocks went back at 01:00 UTC.
func testRepeatedHour(t *testing.T, _ *programs.Cluster, p tab) {
	must(t, proto.EmulationSetTimezoneOverride{TimezoneID: "Europe/Berlin"}.Call(p))
	p.follow("from", "2025-10-26T01:30:00Z", "to", "2025-10-26T05:00:00Z")
	p.MustReload().MustWaitLoad()
	p.expect(".toolbar", "Europe/Berlin")
	p.MustElement("[aria-label=To]").MustEval(`() => {
		this.value = '2025-10-26T07:00';
		this.dispatchEvent(new Event('change'));
		document.querySelector('.toolbar select').dispatchEvent(new Event('change')); // redraws the toolbar, as a refresh does
	}`)
	hash := func() string { return p.MustEval(`() => location.hash`).Str() }
	programs.Await(t, "To has changed", func() bool { return strings.Contains(hash(), "T06:00") })
	expect.Equal(t, hash(), "#trends?from=2025-10-26T01:30:00.000Z&to=2025-10-26T06:00:00.000Z")

	must(t, proto.EmulationSetTimezoneOverride{TimezoneID: "UTC"}.Call(p))
	p.MustReload().MustWaitLoad()
}

// The page gets the answer of a cluster whose feature level lacks the functions.
func testDuringUpgrade(t *testing.T, c *programs.Cluster, p tab) {
	writeLines(t, c, "plant", "lamps lux=300")
	p.MustEval(`() => {
		const send = fetch;
		const refusal = { code: 0x0100, desc: 'HELD_MIN during an upgrade is not supported in this version' };
		window.isUpgrading = true;
		window.fetch = async (path, options) => (isUpgrading && options.body?.includes('HELD_MIN') ? Response.json(refusal) : send(path, options));
	}`)
	p.follow("db", "plant", "table", "lamps", "field", "lux", "last", "5m", "live", "1")
	p.expect(".panel", "This chart returns when the upgrade is finished")
	p.captureSizes("trends-upgrade")
	p.MustEval(`() => { isUpgrading = false }`)
	p.expect(".u-legend", "300")
}
