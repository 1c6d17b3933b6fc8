package console

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/input"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// awaitAlarmColour waits until a chart has a limit, which is opaque red, and a period, which is translucent.
func (p tab) awaitAlarmColour() {
	p.t.Helper()
	programs.Await(p.t, "a limit and a period are drawn", func() bool {
		return p.MustEval(`() => {
			const canvas = document.querySelector('.panel canvas');
			if (!canvas?.width) return false;
			const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
			let [line, shade] = [0, 0];
			for (let i = 0; i < data.length; i += 4) {
				if (data[i] < 215 || data[i + 1] > 90) continue;
				if (data[i + 3] > 100) line++; else shade++;
			}
			return line > 300 && shade > 3000;
		}`).Bool()
	})
}

func TestSetLimit(t *testing.T) {
	t.Parallel()
	c := startWith(t, "CREATE DATABASE plant PRECISION 'ns'", "CREATE USER shift PASS 'a long password'", "GRANT READ ON plant.* TO shift")
	var lines strings.Builder
	for age := range 150 {
		at := time.Now().Add(-time.Duration(age) * 2 * time.Second).UnixMilli()
		fmt.Fprintf(&lines, "tanks,host=gw1,tank=north level=%.1f %d\n", 94-float64(age)/8, at)
		fmt.Fprintf(&lines, "tanks,host=gw1,tank=south level=%.1f %d\n", 60+5*math.Sin(float64(age)/10), at)
	}
	writeLines(t, c, "plant", lines.String())

	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	p.expect("main", "Is it serving?")
	p.follow("db", "plant", "table", "tanks", "field", "level", "last", "5m", "live", "1")
	p.press("Limit: level")
	p.MustElement("[name=limit]").MustInput("90")
	p.MustElement("[name=seconds]").MustSelectAllText().MustInput("10")
	p.MustElement("[name=until]").MustInput("85")
	p.press("Set the limit")
	p.expect("dialog", "The limit is set.", "Drop")
	p.capture("limit-dialog")
	p.press("Close")
	rules := programs.Column(t, programs.Query(t, c.Client, "SHOW ALARM RULES"), "sql")
	expect.Equal(t, rules[0], "CREATE ALARM tanks_level ON plant.tanks WHEN level > 90 FOR 10s UNTIL level < 85")
	p.awaitAlarmColour()
	p.capture("limit-trend")

	p.press("Values")
	p.expect(".marked:has(.badge)", "tank=north", "tanks_level")
	expect.Equal(t, strings.Contains(p.text(".marked:has(.badge)"), "south"), false, "the other tank is marked")
	expect.Equal(t, strings.Contains(p.text("main"), "alarm_log"), false, "the history is among the values")
	p.capture("limit-values")
	p.press("Overview")
	p.expect(".value-alarms", "tanks_level", "tank=north", "level=9")
	p.capture("limit-overview")
	p.press("host=gw1, tank=north")
	p.expectLines("host=gw1, tank=north")

	// That link, like an alert's, names a generated table. A limit from it must outlast the gateway.
	p.expect(".picker", "Generated names are not listed")
	p.press("Limit: level")
	p.MustElement("[name=limit]").MustInput("96")
	p.MustElement("[name=alarm]").MustSelectAllText().MustInput("overflow")
	p.expect("dialog", "host=gw1", "tank=north")
	p.press("Set the limit")
	p.expect("dialog", "The limit is set.")
	p.capture("limit-from-link")
	rules = programs.Column(t, programs.Query(t, c.Client, "SHOW ALARM RULES"), "sql")
	expect.Equal(t, rules[0], "CREATE ALARM overflow ON plant.tanks WHEN level > 96 AND tank IN ('north') FOR 1m")
	p.MustElement("dialog [value=tank]").MustClick()
	p.expect("dialog", "Another alarm has this name")
	expect.Equal(t, p.text("dialog .notice.good"), "", "the outcome of the form before its edit")
	p.MustElement("[name=alarm]").MustSelectAllText().MustInput("any_overflow")
	p.expect("dialog", "WHEN `level` > 96 FOR 60s")
	p.press("Close")

	// An account without the history still sees the active period, and cannot drop the alarm.
	p.MustEval(`() => localStorage.clear()`)
	p.load(c.Hosts[0].HTTP)
	p.logIn("shift", "a long password").expect(".value-alarms", "tank=north")
	p.follow("db", "plant", "table", "tanks", "field", "level", "last", "5m")
	p.expect(".panel", "Only active alarms are shaded")
	p.awaitAlarmColour()
	p.press("Limit: level")
	p.press("Drop: tanks_level")
	p.expect("dialog", "Drop tanks_level?")
	p.capture("limit-drop")
	p.press("Drop it")
	p.expect("dialog", "Permission denied")
	p.press("Change a limit on the page Alarms")
	p.expect(".alarm-rules", "tanks_level")
}

// A flood of one alarm must not hide another, whose limit is then changed while it is active.
func TestChangeActiveLimit(t *testing.T) {
	t.Parallel()
	c := startWith(t, "CREATE DATABASE plant")
	writeLines(t, c, "plant", "tanks,tank=north level=94\ntanks,tank=south level=91\npumps,pump=lacking flow=0")
	programs.Query(t, c.Client, "CREATE ALARM tank_full ON plant.tanks WHEN level > 90 FOR 1s")
	programs.Query(t, c.Client, "CREATE ALARM south_only ON plant.tanks WHEN level > 99 AND tank = 'south'")
	programs.AwaitCell(t, c.Client, "SELECT COUNT(*) AS n FROM alarm_log.history", "n", "2")
	for i := range 25 {
		writeLines(t, c, "plant", fmt.Sprintf("pumps,pump=%d running=t,flow=0", i))
	}
	programs.Query(t, c.Client, "CREATE ALARM runs_dry ON plant.pumps WHEN running AND flow < 1")

	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	p.expect(".value-alarms", "tank=north", "All 27 active alarms", "runs_dry is partial", "in 1 series (pump=lacking)")
	p.expect("head title", "27 alarms – Serving")
	p.capture("alarms-overview")
	p.press("Query")
	p.expect("#alarm-count", "27")

	limitsOf := func(tank string) string {
		return p.MustEval(`async (tank) => {
			const [{ openSource, rows }, { loadAlarms }] = await Promise.all(['source', 'limits'].map((m) => import('/assets/trends/' + m + '.js')));
			const { signal } = new AbortController();
			const tables = (await rows("SELECT TAGS tbname FROM plant.tanks WHERE tank = '" + tank + "'", signal)).flat();
			const chart = { field: 'level', tables, range: { from: 0, to: Date.now() } };
			return (await loadAlarms(await openSource('plant', 'tanks', signal), chart, signal)).limits.map(({ value }) => value).join();
		}`, tank).Str()
	}
	expect.Equal(t, limitsOf("north"), "90")
	expect.Equal(t, limitsOf("south"), "99,90")

	p.press("Alarms27")
	p.expect(".alarm-active", "pump=lacking", "Values when raised", "tank=north", "pump=0", "pump=24")
	p.expect(".alarm-rules", "partial: 1")
	p.capture("alarms-desktop")
	change := func(limit, screenshot string) {
		p.click("Change: tank_full")
		p.MustElement("dialog textarea").MustSelectAllText().MustInput(
			"CREATE OR REPLACE ALARM tank_full ON plant.tanks WHEN level > 90 AND tank <> 'spare' FOR 1s")
		p.MustElement("dialog input").MustSelectAllText().MustInput(limit)
		expect.Equal(t, p.MustElement("dialog textarea").MustVisible(), true, "the statement is shown")
		p.click("Save")
		p.expect("dialog", "The rule is changed.", "no target")
		p.capture(screenshot)
		p.click("Close")
		p.expect(".alarm-rules", "level > "+limit+" AND tank <> 'spare' FOR 1s")
	}
	change("92", "alarms-change")
	p.expect("head title", "26 alarms")
	p.expect(".alarm-events", "cleared")

	p.MustSetViewport(375, 700, 1, false)
	change("93.5", "alarms-change-phone")
	p.capture("alarms-phone")
	events := programs.Query(t, c.Client, "SELECT CONCAT(series, ' ', state) AS e FROM alarm_log.history WHERE alarm = 'tank_full' ORDER BY series, ts")
	expect.Equal(t, strings.Join(programs.Column(t, events, "e"), "; "), "tank=north raised; tank=south raised; tank=south cleared")
}

// The shift follows the link of a mail on a phone.
func TestAcknowledge(t *testing.T) {
	t.Parallel()
	const password, comment = "a long password", `<b>it's</b> \ "shut"`
	c := startWith(t, "CREATE DATABASE plant", "CREATE USER shift PASS '"+password+"'", "GRANT READ ON plant.* TO shift")
	writeLines(t, c, "plant", "stores,store=a temp=9\nstores,store=b temp=9\nstores,store=c temp=9")
	programs.Query(t, c.Client, "CREATE ALARM cold_store ON plant.stores WHEN temp > 6")
	acknowledged := func() string {
		rows := programs.Query(t, c.Client, "SELECT series FROM alarm_log.history WHERE state = 'acknowledged' ORDER BY series")
		return strings.Join(slices.Compact(programs.Column(t, rows, "series")), " ")
	}

	p := open(t, c.Hosts[0].HTTP)
	p.MustSetViewport(375, 700, 1, false)
	p.load(c.Hosts[0].HTTP + "/#alarms")
	p.logIn("shift", password)
	p.expect(".alarm-active", "store=c")
	p.click("Acknowledge: cold_store store=b")
	p.expect("dialog", "Acknowledge cold_store?", "store=b")
	p.expectFocus("[name=comment]")
	p.MustInsertText(comment)
	p.click("Acknowledge it")
	p.expect("dialog", "has no ACK on plant.stores")
	expect.Equal(t, acknowledged(), "")

	programs.Query(t, c.Client, "GRANT ACK ON plant.* TO shift")
	p.click("Acknowledge it")
	p.expect("dialog", "Acknowledged 1 series.")
	p.capture("acknowledge-dialog")
	p.click("Close")
	p.expect(".alarm-active", "ACK ALARM by shift: "+comment)
	p.capture("acknowledge-list")
	expect.Equal(t, acknowledged(), "store=b")

	p.click("Acknowledge: cold_store store=a")
	p.expectFocus("[name=comment]")
	p.Keyboard.MustType(input.Tab, input.Space)
	p.click("Acknowledge it")
	p.expect("dialog", "Acknowledged 3 series.")
	expect.Equal(t, acknowledged(), "store=a store=b store=c")
}
