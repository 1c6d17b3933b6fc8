package console

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

func TestQueryPage(t *testing.T) {
	t.Parallel()
	const markup = "<img src=x onerror=alert(1)>"
	c := programs.NewCluster(t, 1).Start()
	for _, statement := range []string{
		"CREATE DATABASE plant", createMeters,
		"CREATE TABLE plant.`" + markup + "` (ts TIMESTAMP, `<b>n</b>` BIGINT, s VARCHAR(60))",
		"INSERT INTO plant.`" + markup + "` VALUES (NOW, 9007199254740993, '" + markup + `') (NOW + 1s, -1, '=1,"2"') (NOW + 2s, NULL, '')`,
	} {
		programs.Query(t, c.Client, statement)
	}
	for i := range 60 {
		programs.Query(t, c.Client, fmt.Sprintf("INSERT INTO plant.m%d USING plant.meters TAGS (1) VALUES (NOW - %dm, %d)", i%2, i, 220+i%2*10+i%7))
	}
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	for _, control := range []string{"Query", "plant", markup, "Show newest rows"} {
		p.press(control)
	}
	p.expect(".result", markup, "<b>n</b>", "9007199254740993", "NULL")
	p.capture("query-table")
	p.press("Show trends")
	p.expect(".picker", markup, "<b>n</b>")
	p.press("Query")
	p.press("Run")
	p.press("Chart")
	p.expect(".u-legend", markup+" <b>n</b>")

	p.run("SELECT `<b>n</b>` AS amount, s FROM plant.`" + markup + "`")
	p.expect(".result", "amount")
	download := p.Browser().MustWaitDownload()
	p.press("Download CSV")
	want := "\ufeff" + strings.Join([]string{`"amount","s"`, `9007199254740993,"` + markup + `"`, `-1,"'=1,""2"""`, `,""`, ""}, "\r\n")
	if got := string(download()); got != want {
		t.Errorf("the CSV file is %q, want %q", got, want)
	}
	p.expect(".result", "1 text has an apostrophe")
	p.captureSizes("query-guarded")

	p.run("SELECT ts, volts, tbname FROM plant.meters ORDER BY ts DESC")
	p.expect(".result", "60 rows")
	p.press("Chart")
	p.expect(".u-legend", "m0 volts", "m1 volts")
	p.capture("query-chart")
	p.run("SELECT TIMETRUNCATE(ts, 1d) AS midnight, volts FROM plant.meters")
	p.expect(".result", "midnight")
	p.press("Chart")
	p.expect(".result .notice", "same timestamp")
	p.run("SELECT CAST(NULL AS TIMESTAMP), volts FROM plant.meters")
	p.expect(".result button:disabled", "Chart")
	p.run("SELECT volt FROM plant.meters")
	p.expect(".result .notice", "volts")
	p.run("SELECT _wstart, AVG(volts), '" + strings.Repeat("x", 4000) + "' FROM plant.meters WHERE ts > NOW - 2h AND ts < NOW INTERVAL(1s) FILL(NULL)")
	p.expect(".result .notice", "exceeds 16 MB")

	// A query runs until its client has fetched the result.
	wstest.Login(t, c.Hosts[0].HTTP, "root", "taosdata").Query(1, "SELECT ts AS unfetched FROM plant.meters")
	p.expect("td code", "unfetched")
	p.press(p.MustEval(`() => [...document.querySelectorAll('tr')].find((r) => r.innerText.includes('unfetched')).querySelector('button').ariaLabel`).Str())
	p.expect("main", "was killed", "No query is running")
}

// watchFirstDrawing sets window.firstWidths when the next chart appears, before the browser's next frame.
const watchFirstDrawing = `() => new MutationObserver((_records, observer) => {
	const chart = document.querySelector('.uplot');
	if (!chart) return;
	observer.disconnect();
	queueMicrotask(() => { // uPlot draws in a microtask
		window.firstWidths = { drawn: chart.querySelector('canvas').width, available: chart.parentElement.clientWidth };
	});
}).observe(document.body, { childList: true, subtree: true })`

// A chart must not be blank until a later frame corrects its width.
func TestChartsAppearComplete(t *testing.T) {
	t.Parallel()
	c := startWith(t, "CREATE DATABASE plant", createMeters, "INSERT INTO plant.m1 USING plant.meters TAGS (1) VALUES (NOW - 1m, 230)")
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	check := func(page, control string) {
		t.Helper()
		p.MustEval(watchFirstDrawing)
		p.click(control)
		p.expect(".u-legend", "230")
		widths := p.MustEval(`() => firstWidths`)
		drawn := widths.Get("drawn").Int()
		available := widths.Get("available").Int()
		if drawn == 0 || drawn != available {
			t.Errorf("%s: the chart was first drawn %d pixels wide, in a space of %d", page, drawn, available)
		}
	}
	p.click("Trends")
	p.click("meters")
	check("Trends", "volts")
	p.click("Query")
	p.run("SELECT ts, volts FROM plant.meters")
	check("Query", "Chart")
}

// Tables, charts and time literals all use the zone of the browser, whatever the zone of the host is.
func TestOneTimeZone(t *testing.T) {
	t.Parallel()
	c := programs.NewCluster(t, 1).Start()
	p := openIn(t, c.Hosts[0].HTTP, "Asia/Kathmandu").logIn("root", "taosdata")
	p.expect("footer", "Times are in Asia/Kat") // browsers differ in the spelling
	p.press("Query")
	p.run("SELECT CAST('2026-03-01T00:00:00Z' AS TIMESTAMP), CAST('2026-03-02 08:00:00' AS TIMESTAMP), 1")
	p.expect(".result", "2026-03-01T05:45:00.000+05:45", "2026-03-02T08:00:00.000+05:45")
	p.press("Chart")
	p.expect(".u-legend", "2026-03-01 05:45:00")
}

func TestLoginAndRights(t *testing.T) {
	t.Parallel()
	const password = "grüße: aus Köln"
	c := programs.NewCluster(t, 1).Start()
	programs.Query(t, c.Client, "CREATE DATABASE secret")
	programs.Query(t, c.Client, "CREATE USER visitor PASS '"+password+"' SYSINFO 0")
	p := open(t, c.Hosts[0].HTTP).logIn("visitor", "wrong")
	p.expect("#banner", "Cannot log in: Authentication failure")
	p.capture("login")
	p.logIn("visitor", password).expect("#banner", "SYSINFO", "at least one grant")
	p.press("Query")
	p.expect(".schema", "Empty")
	p.run("DROP DATABASE secret")
	p.press("Run it")
	p.expect(".result", "Permission denied")

	programs.Query(t, c.Client, "ALTER USER visitor PASS 'another one'")
	p.expect("#banner", "Log in again")
	p.logIn("root", "taosdata").expect(".schema", "secret")
	reloaded := p.MustWaitNavigation()
	p.press("Log out")
	reloaded()
	p.expect("#login", "Log in")

	if _, err := p.Eval(`() => { document.body.innerHTML = '<b>' }`); err == nil {
		t.Error("the content security policy allows a script to parse markup")
	}
}
