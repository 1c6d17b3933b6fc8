package console

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/proto"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// startWith starts one host and runs statements.
func startWith(t *testing.T, statements ...string) *programs.Cluster {
	t.Helper()
	c := programs.NewCluster(t, 1).Start()
	for _, statement := range statements {
		programs.Query(t, c.Client, statement)
	}
	return c
}

// writeLines writes line protocol with timestamps in milliseconds.
func writeLines(t *testing.T, c *programs.Cluster, database, lines string) {
	t.Helper()
	post(t, c, "/write?precision=ms&db="+url.QueryEscape(database), lines)
}

func post(t *testing.T, c *programs.Cluster, path, body string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://root:taosdata@"+c.Hosts[0].HTTP+path, strings.NewReader(body))
	must(t, err)
	response, err := http.DefaultClient.Do(request)
	must(t, err)
	must(t, response.Body.Close())
	if response.StatusCode != http.StatusNoContent {
		t.Fatalf("%s: %s", path, response.Status)
	}
}

// follow opens a link to the trends page. Its parameters are pairs of a name and a value.
func (p tab) follow(parameters ...string) {
	query := url.Values{}
	for i := 0; i < len(parameters); i += 2 {
		query.Add(parameters[i], parameters[i+1])
	}
	p.MustEval(`(hash) => new Promise((resolve) => {
		addEventListener('hashchange', () => resolve(), { once: true });
		location.hash = hash;
	})`, "#trends?"+query.Encode())
}

func (p tab) search(list, text string) {
	p.t.Helper()
	p.MustElement(`[aria-label="Search ` + list + `"]`).MustWaitVisible().MustSelectAllText().MustInput(text)
}

// expectLines waits until the charts have loaded, and their legends have exactly these labels.
func (p tab) expectLines(want ...string) {
	p.t.Helper()
	p.expect("main") // checks that no script has failed
	programs.AwaitAfter(p.t, time.Minute, "the lines are "+strings.Join(want, " and "), func() (bool, string) {
		loaded := p.text(`.panel[aria-busy="true"]`) == ""
		return loaded && p.text(".u-series:not(:first-child) .u-label") == strings.Join(want, "\n"), p.text("body")
	})
	if warning := p.text(".panel .warn"); warning != "" {
		p.t.Errorf("a chart has a warning: %s", warning)
	}
}

// pointAt moves the mouse to a fraction of the width of the first chart.
func (p tab) pointAt(fraction float64) {
	box := p.MustElement(".u-over").MustScrollIntoView().MustShape().Box()
	p.Mouse.MustMoveTo(box.X+fraction*box.Width, box.Y+box.Height/2)
}

// peak returns the height of the highest coloured pixel near a fraction of the width of the first chart, from 0 to 1.
func (p tab) peak(fraction float64) float64 {
	return p.MustEval(`(fraction) => {
		const width = 7;
		const over = document.querySelector('.u-over');
		const left = over.offsetLeft + fraction * over.offsetWidth - width / 2;
		const { data } = document.querySelector('canvas').getContext('2d').getImageData(left, over.offsetTop, width, over.offsetHeight);
		const first = data.findIndex((red, i) => i % 4 === 0 && data[i + 3] > 20 && Math.abs(red - data[i + 2]) > 80);
		return first < 0 ? 0 : 1 - first / data.length;
	}`, fraction).Num()
}

// nightInSomeZone returns the start of last night in a zone where it has ended, and where midnight is not near.
func nightInSomeZone(t *testing.T) time.Time {
	for _, name := range []string{"Europe/Berlin", "America/Chicago", "Asia/Tokyo", "America/Sao_Paulo"} { // the last two have no summer time, and cover all hours
		zone, err := time.LoadLocation(name)
		must(t, err)
		now := time.Now().In(zone)
		start := time.Date(now.Year(), now.Month(), now.Day()-1, 18, 0, 0, 0, zone)
		clocksChanged := start.Add(nightLength).Hour() != 8
		if now.Hour() >= 8 && now.Hour() < 23 && !clocksChanged {
			return start
		}
	}
	t.Fatal("no time zone has a complete last night")
	return time.Time{}
}

// Events of pump 3, since the start of the night.
const (
	nightLength = 14 * time.Hour
	spikeAt     = 5*time.Hour + 15*time.Minute // one sample
	tripAt      = 8*time.Hour + 10*time.Minute
	restartAt   = 8*time.Hour + 55*time.Minute
	silentFrom  = 10*time.Hour + 30*time.Minute
	silentUntil = 11*time.Hour + 10*time.Minute
)

// pumpLines returns a night of six pumps, with a sample every ten seconds. Demand falls until 02:30. Pump 3 clogs and
// trips, the others of its station make up for it, and later its sensors are silent for a while.
func pumpLines(start time.Time) string {
	var lines strings.Builder
	random := rand.New(rand.NewPCG(1, 2))
	for pump := 1; pump <= 6; pump++ {
		station := []string{"north", "south"}[(pump-1)/3]
		var drift float64
		for since := time.Duration(0); since < nightLength; since += 10 * time.Second {
			demand := 1 - 0.3*math.Exp(-math.Pow((since.Hours()-8.5)/3.4, 2))
			drift = 0.98*drift + 0.12*random.NormFloat64()
			flow := (150-14*float64(pump))*demand + drift + 1.2*random.NormFloat64()
			pressure := 3.2 + 0.45*float64(pump) + 1.2*(1-demand) + 0.04*random.NormFloat64()
			tripped := since >= tripAt && since < restartAt
			switch {
			case pump < 3 && tripped:
				flow += 30
				pressure -= 0.35
			case pump != 3:
			case tripped:
				flow, pressure = 0, 2.4+0.02*random.NormFloat64()
			case since == spikeAt:
				flow, pressure = 168, 6.4
			case since > spikeAt && since < tripAt:
				clogging := float64(since-spikeAt) / float64(tripAt-spikeAt)
				flow -= clogging * (22 + 4*random.NormFloat64())
				pressure += clogging * (0.8 + 0.12*random.NormFloat64())
			case since >= silentFrom && since < silentUntil:
				continue
			}
			fmt.Fprintf(&lines, "pumps,station=%s,pump=%d flow=%.2f,pressure=%.3f,rpm=%.0f,running=%t %d\n",
				station, pump, flow, pressure, 11*flow, flow > 0, start.Add(since).UnixMilli())
		}
	}
	fmt.Fprintf(&lines, "tanks,tank=1 level=3.2 %[1]d\nweather temperature=4.5 %[1]d\n", start.UnixMilli())
	return lines.String()
}

func TestTrendsOfLastNight(t *testing.T) {
	t.Parallel()
	start := nightInSomeZone(t)
	at := func(since time.Duration) float64 { return float64(since) / float64(nightLength) }
	c := startWith(t, "CREATE DATABASE plant PRECISION 'ns'")
	writeLines(t, c, "plant", pumpLines(start))
	p := openIn(t, c.Hosts[0].HTTP, start.Location().String()).logIn("root", "taosdata")
	p.expect("main", "Is it serving?")

	// Before any choice, the page charts an example. The checks below fail if that chart stays.
	p.click("Trends")
	p.expect("main", "This chart is an example")
	p.expect(".panel h2", "flow")

	for _, text := range []string{"pumps", "flow", "3", "Last night"} {
		p.click(text)
	}
	p.expectLines("pump=3, station=north")
	p.expect("main", "pump=3", "each 2 min", start.Location().String())
	if spike, before := p.peak(at(spikeAt)), p.peak(at(spikeAt-time.Hour)); spike < 0.8 || before > 0.7 || before == 0 {
		t.Errorf("the chart reaches %.2f of its height at the spike, and %.2f before it", spike, before)
	}
	if !p.isFaint(at((silentFrom+silentUntil)/2)) || p.isFaint(at(silentFrom-time.Hour)) {
		t.Error("the line must be faint during the outage, and solid before it")
	}

	p.press("SQL: flow")
	p.expect(".statement", "`pump` IN ('3')", "INTERVAL(2m)")
	download := p.Browser().MustWaitDownload()
	p.press("CSV: flow")
	if got, want := string(download()), start.Format(`"2006-01-02T15:04:05.000Z07:00",`); !strings.Contains(got, want) || !strings.Contains(got, ",168,12,") {
		t.Errorf("the CSV file lacks %s or the spike:\n%.300s", want, got)
	}
	p.press("Open in Query: flow")
	p.press("Run")
	p.expect(".result", "420 rows")
	p.MustEval(`() => history.back()`)

	p.MustSetViewport(1280, 920, 1, false) // the whole page, so that the screenshot keeps the cursor
	for _, text := range []string{"3", "north", "pressure"} {
		p.click(text)
	}
	threePumps := []string{"pump=1", "pump=2", "pump=3", "pump=1", "pump=2", "pump=3"}
	p.expectLines(threePumps...)
	p.pointAt(at(spikeAt - time.Minute))
	p.expect(".panel:first-child", "to 168)")
	p.expect(".panel:last-child", "to 6.4)", start.Format(time.DateOnly)+" 23:14:00")
	p.pointAt(at(tripAt - 30*time.Minute))
	p.capture("trends")
	for _, other := range threePumps[:2] {
		p.click(other) // hides the line
	}
	programs.Await(t, "the outage is also visible among other lines", func() bool { return p.isFaint(at((silentFrom + silentUntil) / 2)) })

	p.pointAt(at(tripAt - 20*time.Minute))
	p.Mouse.MustDown(proto.InputMouseButtonLeft)
	p.pointAt(at(restartAt + 20*time.Minute))
	p.Mouse.MustUp(proto.InputMouseButtonLeft)
	p.expect("main", "each 10 s")
	p.MustReload()
	p.expect("main", "each 10 s", "station=north")
	p.MustEval(`() => history.back()`)
	p.expect("main", "each 2 min")

	p.MustElement("[aria-label=From]").MustEval(`(time) => {
		this.value = time;
		this.dispatchEvent(new Event('change'));
	}`, start.Add(nightLength-time.Hour).Format("2006-01-02T15:04"))
	p.expect("main", "each 10 s")
	p.press("Zoom out")
	p.expect("main", "each 15 s")
	p.click("Last night")
	p.click("running")
	p.MustSetViewport(375, 700, 1, false).MustElement("#theme").MustClick()
	p.expect("main", "each 10 min", "true")
	p.MustReload()
	p.expectLines(append(threePumps, threePumps[:3]...)...)
	p.capture("trends-phone")
	p.click("station")
	p.expect(".picker", "south", "Show the charts")
}

func TestTrendsOfSQLTables(t *testing.T) {
	t.Parallel()
	c := startWith(t,
		"CREATE DATABASE plant PRECISION 'us'", "CREATE DATABASE secret", "CREATE TABLE secret.recipe (ts TIMESTAMP, salt INT)",
		"CREATE STABLE plant.valves (ts TIMESTAMP, ajar BOOL, cycles BIGINT UNSIGNED, remark VARCHAR(9)) TAGS (hall INT, spare BOOL, since TIMESTAMP, size FLOAT)",
		"INSERT INTO plant.v1 USING plant.valves TAGS (1, true, '2026-01-01T00:00:00Z', 0.1) VALUES (NOW - 2m, false, 0, '') (NOW - 1m, true, 18000000000000000000, '')",
		"INSERT INTO plant.v2 USING plant.valves TAGS (1, true, '2026-01-01T00:00:00Z', 0.1) VALUES (NOW - 2m, true, 100, '') (NOW - 1m, false, 220, '')",
		"INSERT INTO plant.v3 USING plant.valves TAGS (2, false, NULL, NULL) VALUES (NOW - 1m, true, NULL, '')",
		"CREATE STABLE plant.rooms (ts TIMESTAMP, heat FLOAT) TAGS (place JSON)",
		`INSERT INTO plant.r1 USING plant.rooms TAGS ('{"floor":7}') VALUES (NOW - 1m, 21) plant.r2 USING plant.rooms TAGS ('{"floor":"roof"}') VALUES (NOW - 1m, 5)`,
		"CREATE TABLE plant.well (ts TIMESTAMP, depth INT)", "INSERT INTO plant.well VALUES (NOW - 40d, 12)",
		"CREATE USER reader PASS 'a long password' SYSINFO 0", "GRANT READ ON plant.* TO reader",
		"CREATE USER fitter PASS 'a long password' SYSINFO 0", "GRANT READ ON plant.v2 TO fitter")
	p := open(t, c.Hosts[0].HTTP).logIn("reader", "a long password")
	for _, text := range []string{"see trends", "valves", "ajar"} {
		p.click(text)
	}
	const first = "hall=1, spare=true, since=2026-01-01T00:00:00.000000Z, size=0.1"
	p.expectLines(first+" v1", first+" v2", "hall=2, spare=false v3")
	if text := p.text("main"); strings.Contains(text, "recipe") {
		t.Errorf("the page offers a hidden table:\n%s", text)
	}
	for _, text := range []string{"1", "true", "2026-01-01T00:00:00.000000Z", "0.1", "cycles"} {
		p.click(text)
	}
	p.expectLines("v1", "v2", "v1", "v2")
	p.expect(".u-legend", "true", "false", "18,000,000,000,000,000,000", "220")
	p.show("cycles", "Increase per second")
	p.expect(".panel:last-child .muted", "per second")
	if got := p.text(".panel:last-child .u-series:last-child .u-value"); !strings.HasPrefix(got, "2 (") { // followed by its age
		t.Errorf("the rate of v2 is %s, want 2", got)
	}

	p.press("Remove: ajar")
	p.press("Remove: cycles")
	p.click("rooms")
	p.click("heat")
	p.expectLines("floor=7", "floor=roof")
	p.click("7")
	p.expectLines("floor=7")
	p.expect(".u-legend", "21")

	p.click("well")
	p.click("depth")
	p.press("Show it")
	p.expect(".u-legend", "depth", "12")

	p.follow("db", "secret", "table", "recipe", "field", "salt")
	p.expect("main .notice", "Permission denied")
	p.MustEval(`() => localStorage.clear()`)
	p.load(c.Hosts[0].HTTP)
	p.logIn("fitter", "a long password")
	for _, text := range []string{"Trends", "v2", "cycles"} {
		p.click(text)
	}
	p.expectLines(first)
	p.expect(".u-legend", "220")
}

func TestTrendsOfPrometheusMetrics(t *testing.T) {
	t.Parallel()
	c := startWith(t, "CREATE DATABASE prom")
	var samples strings.Builder
	start := time.Now().Add(-50 * time.Minute)
	add := func(value func(i int) float64, labels ...string) {
		for i := range 200 {
			samples.WriteString(load.RemoteSample(start.Add(time.Duration(i)*15*time.Second), math.Float64bits(value(i)), labels...))
		}
	}
	add(func(i int) float64 { return 3.75 * float64(i%100+1) }, "__name__", "cpu_seconds_total", "job", "node", "mode", "user") // with a reset
	add(func(i int) float64 { return 11.25 * float64(i) }, "__name__", "cpu_seconds_total", "job", "node", "mode", "idle")
	add(func(i int) float64 { return []float64{1.5, math.NaN()}[i/199] }, "__name__", "load1", "job", "node")
	const staleMarker = 0x7ff0000000000002
	for i := range 120 { // each has missed a scrape
		labels := []string{"__name__", "up", "node", fmt.Sprint(i + 1)}
		samples.WriteString(load.RemoteSample(start, math.Float64bits(1), labels...) + load.RemoteSample(start.Add(time.Second), staleMarker, labels...))
		if i > 0 {
			samples.WriteString(load.RemoteSample(start.Add(2*time.Second), math.Float64bits(1), labels...))
		}
	}
	samples.WriteString(load.RemoteSample(start.Add(-day), math.Float64bits(7), "__name__", "boots", "job", "node"))
	post(t, c, "/prometheus/v1/remote_write/prom", samples.String())

	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	for _, text := range []string{"Trends", "metrics", "cpu_seconds_total", "load1"} {
		p.click(text)
	}
	p.expectLines("mode=idle", "mode=user", "job=node")
	p.expect(".panel", "· per second", "0.75", "0.25", "1.5")
	p.click("user")
	p.expectLines("job=node, mode=user", "job=node")
	// A range that ends now would move the line while the test runs.
	p.follow("db", "prom", "table", "metrics", "field", "cpu_seconds_total", "rate", "cpu_seconds_total", "tag.mode", "user",
		"from", start.Add(-10*time.Minute).Format(time.RFC3339), "to", start.Add(50*time.Minute).Format(time.RFC3339))
	p.expectLines("job=node, mode=user")
	// Most windows are empty, but the line has no gaps. It is level, and the reset is not a negative rate.
	for fraction := 0.2; fraction < 0.98; fraction += 0.005 {
		if got, want := p.peak(fraction), p.peak(0.2); got == 0 || math.Abs(got-want) > 0.02 {
			t.Fatalf("the rate is at %.2f of the height at %.3f of the width, and at %.2f at its start", got, fraction, want)
		}
	}
	p.show("cpu_seconds_total", "Value")
	p.expect(".u-legend", "375")

	p.press("Values")
	p.search("values", "cpu mode=user")
	programs.AwaitSeen(t, "one value matches", func() (bool, string) { return p.text(".values b") == "375", p.text("main") })
	p.press("cpu_seconds_total")
	p.expectLines("job=node, mode=user")

	p.press("Values")
	p.search("values", "load1")
	programs.AwaitSeen(t, "the gauge is no number", func() (bool, string) { return p.text(".values b") == "NaN", p.text("main") })
	p.search("values", "up 1")
	p.expect(".values tr:first-child", "node=1", "stale")
	expect.Equal(t, strings.Contains(p.text(".values"), "bits"), false, "the column bits is listed")
	p.captureBoth("values-metrics", ".values b")

	programs.Query(t, c.Client, "CREATE DATABASE summaries")
	programs.Query(t, c.Client, "CREATE STREAM hourly INTO summaries.* AS SELECT _wstart, AVG(*), MAX(*) FROM prom.* PARTITION BY tbname INTERVAL(1h)")
	p.search("values", "summaries boots__max")
	p.press("boots__max")
	p.press("7d")
	p.expect(".u-legend", "job=node", "7")
}

func TestTrendsWithHostileNames(t *testing.T) {
	t.Parallel()
	const (
		database = `<i>d'"\&#`
		table    = "<img src=x.png onerror=alert(1)>"
		tag      = "<b>'&tag.a=x"
		value    = "`<u>100%_\\' OR ''='"
	)
	field := strings.Repeat("Line.", 36) + `Temp'"); --\` // 192 bytes
	from := "`" + database + "`.`" + table + "`"
	c := startWith(t, "CREATE DATABASE `"+database+"`",
		"CREATE STABLE "+from+" (`t s` TIMESTAMP, `"+field+"` INT) TAGS (`"+tag+"` NCHAR(40))")
	for i := range 10 {
		text := fmt.Sprint("100 other ", i)
		if i == 0 {
			text = strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value)
		}
		programs.Query(t, c.Client, fmt.Sprintf("INSERT INTO `%s`.`c'%d` USING %s TAGS ('%s') VALUES (NOW - 1m, %d)", database, i, from, text, 700+i))
	}
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	for _, text := range []string{"Trends", table, field} {
		p.click(text)
	}
	p.expect(".u-legend", tag+"="+value)
	p.search(tag, `0%_\'`)
	programs.Await(t, "the search has narrowed the list", func() bool { return !strings.Contains(p.text(".picker"), "other") })
	p.click(value)
	p.MustReload()
	p.expectLines(tag + "=" + value)
	p.expect(".u-legend", "700")

	// If any of these links ran its SQL, a chart would appear.
	link := func(more ...string) { p.follow(append(more, "db", database, "table", table, "field", field)...) }
	for _, injected := range []string{"x') OR ('1'='1", `x\') OR 1=1 OR (1='`, `x\`} {
		link("tag."+tag, injected)
		p.expect(".panel", "no value at any time")
	}
	link("tag."+tag+"` IS NOT NULL OR `"+tag, "x")
	p.expect(".panel .notice", "has no tag")
	link("field", field+"`+`"+field)
	p.expect(".panel .notice", "has no field")
	link("table", table+"` --")
	p.expect("main .notice", "cannot be written in SQL")
	link("last", "1h) --", "from", "0' OR '1", "to", "1e999", "rate", "__proto__")
	p.expect("main", "each 10 s", "709")
}

// The lists and the charts are limited, and a search finds what they omit.
func TestTrendsOfLargeTables(t *testing.T) {
	t.Parallel()
	c := startWith(t, "CREATE DATABASE plant")
	var lines strings.Builder
	now := time.Now().Add(-time.Minute)
	for i := range 2000 {
		fmt.Fprintf(&lines, "meters,id=%d volts=230 %d\nopc sensor_%d=%d %d\n", i, now.UnixMilli(), i, i, now.UnixMilli())
		fmt.Fprintf(&lines, "meters,id=retired%d volts=110 %d\n", i, now.AddDate(0, 0, -2).UnixMilli())
	}
	fmt.Fprintf(&lines, "meters,id=7 fault=1 %d\n", now.UnixMilli())
	writeLines(t, c, "plant", lines.String())
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	for _, text := range []string{"Trends", "meters", "volts"} {
		p.click(text)
	}
	p.expect("main", "More than 12 series match", "Only 100 are listed")
	if legend := p.text(".u-legend"); strings.Count(legend, "id=") != 12 || strings.Contains(legend, "retired") {
		t.Errorf("want 12 series that have values in the range:\n%s", legend)
	}
	p.capture("trends-many-series")
	p.click("volts")
	p.click("fault") // its chart must not read the tables that lack it
	p.press("SQL: fault")
	p.expect(".statement", "`fault`", "tbname IN")
	p.click("fault")
	p.click("volts")
	p.search("id", "1999")
	p.click("1999")
	p.expectLines("id=1999")

	p.click("opc")
	p.expect(".picker", "sensor_1", "Only 100 are listed")
	p.search("Fields", "SENS 1999")
	p.click("sensor_1999")
	p.expect(".u-legend", "1,999")
}

// slowCharts makes the page's pauses a hundred times shorter than the answers for its charts. While hold is set, those
// answers wait in held. They cannot be aborted, like an answer that has already arrived.
const slowCharts = `() => {
	const [send, wait] = [fetch, setTimeout];
	Object.assign(window, { held: [], hold: false, running: 0, mostRunning: 0, answered: 0 });
	window.setTimeout = (f, ms) => wait(f, ms / 1000);
	window.fetch = async (path, options) => {
		if (!options.body) await new Promise((resolve) => wait(resolve, 1000)); // the status
		if (!options.body?.includes('INTERVAL')) return send(path, options);
		mostRunning = Math.max(mostRunning, ++running);
		const response = await send(path, { ...options, signal: null });
		const text = await response.text();
		await new Promise((resolve) => (hold ? held.push(resolve) : wait(resolve, 200)));
		running--;
		answered++;
		return new Response(text, response);
	};
}`

func TestTrendsWithSlowAnswers(t *testing.T) {
	t.Parallel()
	c := startWith(t, "CREATE DATABASE plant", createMeters,
		"INSERT INTO plant.m1 USING plant.meters TAGS (1) VALUES (NOW - 1m, 111) plant.m2 USING plant.meters TAGS (2) VALUES (NOW - 1m, 222)")
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	for _, text := range []string{"Trends", "meters", "volts", "5m"} {
		p.click(text)
	}
	p.expectLines("line=1", "line=2")
	await := func(condition string) {
		t.Helper()
		programs.Await(t, condition, func() bool { return p.MustEval("() => " + condition).Bool() })
	}
	p.MustEval(slowCharts)

	p.MustEval(`() => { hold = true }`)
	p.click("1")
	await("held.length === 1")
	p.MustEval(`() => { hold = false }`)
	p.click("2")
	p.expectLines("line=1", "line=2")
	p.MustEval(`() => { held.pop()() }`)
	await("running === 0")
	p.MustEval(`() => new Promise((resolve) => requestIdleCallback(resolve))`)
	p.expectLines("line=1", "line=2")

	p.MustEval(`() => { mostRunning = answered = 0 }`)
	p.click("Live")
	programs.Query(t, c.Client, "INSERT INTO plant.m1 VALUES (NOW, 333)")
	p.expect(".u-legend", "333")
	await("answered >= 4")
	if most := p.MustEval(`() => mostRunning`).Int(); most != 1 {
		t.Errorf("%d refreshes ran at the same time", most)
	}
}
