package console

import (
	"encoding/csv"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

const day = 24 * time.Hour

// followRange is like follow, for the database plant and a fixed range.
func (p tab) followRange(from time.Time, length time.Duration, parameters ...string) {
	p.Mouse.MustMoveTo(0, 0)
	p.follow(append(parameters, "db", "plant", "from", from.Format(time.RFC3339), "to", from.Add(length).Format(time.RFC3339))...)
}

// show chooses what the chart of a field shows.
func (p tab) show(field, option string) {
	p.MustElement(`[aria-label="Show: ` + field + `"]`).MustSelect(option)
}

func (p tab) csv(field string) string {
	download := p.Browser().MustWaitDownload()
	p.press("CSV: " + field)
	return string(download())
}

// csvColumn returns a column of the CSV file of a chart.
func (p tab) csvColumn(field, column string) (cells []string) {
	p.t.Helper()
	text, hasMark := strings.CutPrefix(p.csv(field), "\ufeff")
	expect.Equal(p.t, hasMark, true, "the file has a byte order mark")
	rows, err := csv.NewReader(strings.NewReader(text)).ReadAll()
	must(p.t, err)
	for _, row := range rows[1:] {
		cells = append(cells, row[slices.Index(rows[0], column)])
	}
	return cells
}

// isFaint reports whether the first chart has colour at a fraction of its width, but none that is solid.
func (p tab) isFaint(fraction float64) bool {
	return p.MustEval(`(fraction) => {
		const over = document.querySelector('.u-over');
		const left = over.offsetLeft + fraction * over.offsetWidth;
		const { data } = document.querySelector('canvas').getContext('2d').getImageData(left, over.offsetTop, 5, over.offsetHeight);
		const alphas = data.filter((_, i) => i % 4 === 3 && Math.abs(data[i - 3] - data[i - 1]) > 100);
		return alphas.length > 0 && Math.max(...alphas) < 128;
	}`, fraction).Bool()
}

// captureBoth captures the page on a desktop and on a phone, where the element first must be at the top.
func (p tab) captureBoth(name, first string) {
	p.t.Helper()
	p.capture(name)
	p.MustSetViewport(375, 700, 1, false).MustReload()
	programs.AwaitAfter(p.t, time.Minute, first+" is on the phone's first screen", func() (bool, string) {
		onTop := p.MustEval(`(first) => document.querySelector(first)?.getBoundingClientRect().top + scrollY < 300`, first).Bool()
		return onTop && !strings.Contains(p.text(".panel"), "Loading"), p.text("main")
	})
	p.capture(name + "-phone")
	p.MustSetViewport(1280, 720, 1, false)
}

func testValuesOnChange(t *testing.T, c *programs.Cluster, p tab) {
	start := time.Now().Truncate(day).Add(-2 * day)
	var lines strings.Builder
	add := func(minute int, line string) {
		fmt.Fprintln(&lines, line, start.Add(time.Duration(minute)*time.Minute).UnixMilli())
	}
	add(-900, `mixer,n=3 setpoint=40,running=true,mode="auto"`)
	add(-900, `mixer,n=4 running=false,mode="<b>service"`)
	add(300, `mixer,n=3 setpoint=73.25`)
	add(400, `mixer,n=3 running=false,mode="fault"`)
	add(454, `mixer,n=3 running=true,mode="manual"`)
	for minute := -60; minute < 600; minute++ {
		if minute < 130 || minute > 170 {
			add(minute, fmt.Sprintf("boiler heat=%.1f,lit=%t,gas=%d", 60+9*math.Sin(float64(minute)/30), minute%100 < 70, (minute+200)*(minute+200)/50))
		}
	}
	writeLines(t, c, "plant", lines.String())

	p.followRange(start, 10*time.Hour, "table", "mixer", "field", "setpoint", "field", "running", "field", "mode")
	p.expect(".states", "true 91%", "false 9%", "false 100%", "auto 67%", "fault 9%", "<b>service 100%")
	p.expect(".u-legend", "73.25 (held 5 h)")
	expect.Equal(t, p.csvColumn("mode", "latest"), []string{"auto", "fault", "manual", "<b>service"}, "the states, from the start of the range")
	early, late, after := p.peak(0.03), p.peak(0.47), p.peak(0.97)
	if early == 0 || math.Abs(early-late) > 0.01 || after < early+0.5 {
		t.Errorf("the setpoint is not a step: its heights are %.2f, %.2f and %.2f", early, late, after)
	}
	p.pointAt(0.7)
	p.expect(".u-legend", "73.25 (held", "fault (held")

	for _, text := range []string{"boiler", "heat", "lit", "gas"} {
		p.click(text)
	}
	p.show("gas", "Increase per hour")
	p.MustReload()
	p.expectLines("n=3", "n=3", "n=4", "n=3", "n=4", "heat", "lit", "gas")
	p.expect(".panel .muted", "plant.mixer", "plant.boiler · per hour")
	p.captureBoth("signals", ".u-over")
	p.press("Remove: running")
	expect.Equal(t, p.MustEval(`() => document.activeElement.matches('.charts')`).Bool(), true, "the focus stays with the charts")
	p.expectLines("n=3", "n=3", "n=4", "heat", "lit", "gas")

	p.follow("db", "plant", "table", "mixer", "field", "setpoint", "last", "1h", "1.db", "plant", "1.table", "dropped", "1.field", "v")
	p.expect("main", "73.25 (held", "Nothing arrived in this range", "Cannot load the trends")
	p.followRange(time.Now().Add(-time.Hour), 2*time.Hour, "table", "mixer", "field", "setpoint")
	p.expectLines("n=3")
	if p.peak(0.4) == 0 || p.peak(0.9) > 0 {
		t.Error("the value must be held until now, and not into the future")
	}
}

// Each window has as many starts as stops, so a mean of the rows would be one half.
func testSeveralChangesInAWindow(t *testing.T, c *programs.Cluster, p tab) {
	start := time.Now().Truncate(day).Add(-30 * day)
	var lines strings.Builder
	for at := start; at.Before(start.Add(30 * day)); at = at.Add(time.Hour) {
		fmt.Fprintf(&lines, "lift busy=true,load=100 %d\nlift busy=false,load=0 %d\n", at.UnixMilli(), at.Add(54*time.Minute).UnixMilli())
	}
	for hour := range 30 * 24 { // a heartbeat, with changes in between from the seventh day
		at := start.Add(time.Duration(hour) * time.Hour)
		fmt.Fprintf(&lines, "lift ready=true %d\n", at.UnixMilli())
		if hour >= 6*24 {
			fmt.Fprintf(&lines, "lift ready=false %d\n", at.Add(54*time.Minute).UnixMilli())
		}
	}
	writeLines(t, c, "plant", lines.String())
	p.followRange(start, 30*day, "table", "lift", "field", "load", "field", "busy", "field", "ready")
	p.expect(".states", "true 90%", "true 92%")
	p.pointAt(0.5)
	p.expect(".u-legend", "90 (0 to 100)")
}

func testIncreasePerDay(t *testing.T, c *programs.Cluster, p tab) {
	start := time.Now().Truncate(day).Add(-5 * day)
	readings := map[time.Duration]int{
		-12: 1000, 12: 1048, // a step across the start of the range
		18: 0, 24: 1060, // a false 0
		25: 5658, 26: 0, 27: 13, 28: 27, // a reset
		76: 507, // a step across a whole day, and across the end of the range
	}
	for hour, reading := range readings {
		writeLines(t, c, "plant", fmt.Sprintf("meter kwh=%di %d", reading, start.Add(hour*time.Hour).UnixMilli()))
	}
	p.followRange(start.Add(day/2), 2*day, "table", "meter", "field", "kwh", "daily", "kwh")
	p.expect(".panel", "fell to zero 2 times, last at "+start.Add(26*time.Hour).UTC().Format(time.DateTime), "A 0 is skipped")
	p.captureBoth("increase", ".u-over")
	expect.Equal(t, p.csvColumn("kwh", "increase"), []string{"36", fmt.Sprint(5658 - 1060 + 27 + 200), "240"})
	expect.Equal(t, strings.Contains(p.text("main"), "the mean of each"), false, "the caption calls the bars means")
	p.press("SQL: kwh")
	p.expect(".statement", "INCREASE(")

	// A counter that restarts each day.
	for n, reading := range []int{1, 0, 1, 0, 1} {
		writeLines(t, c, "plant", fmt.Sprintf("resets n=%di %d", reading, start.Add(time.Duration(n)*day/2).UnixMilli()))
	}
	p.followRange(start, 2*day, "table", "resets", "field", "n", "daily", "n")
	p.expect(".panel", "fell to zero 2 times", "restarts from 0, choose that")
	p.show("n", "Increase per day, restarts from 0")
	p.expect(".panel", "counts as a restart")
	p.captureBoth("increase-restarts", ".u-over")
	expect.Equal(t, p.csvColumn("n", "increase"), []string{"1", "1"})

	// The range lies between two readings.
	p.followRange(start.Add(40*time.Hour), 2*time.Hour, "table", "meter", "field", "kwh", "hourly", "kwh")
	expect.Equal(t, p.csvColumn("kwh", "increase"), []string{"10", "10"})

	// The first step begins before the range. It has 2 kWh in each hour, and the next one has 1.
	p.followRange(start, 20*time.Hour, "table", "meter", "field", "kwh", "rate", "kwh")
	rates := p.csvColumn("kwh", "mean")
	expect.Equal(t, []string{rates[0], rates[len(rates)/2]}, []string{"0.000555555555555556", "0.000555555555555556"})
	expect.Equal(t, p.csvColumn("kwh", "time")[0], start.UTC().Format("2006-01-02T15:04:05.000+00:00"))
}

func testCurrentValues(t *testing.T, c *programs.Cluster, p tab) {
	old := time.Now().Add(-3 * time.Hour).UnixMilli()
	lines := fmt.Sprintf("kiln,zone=3 target=850,phase=\"firing\" %d\nkiln,zone=3 inside=847.5,open=false\nkiln,zone=4 inside=20\n", old)
	for i := range 150 {
		lines += fmt.Sprintf("wide,node=n%[1]d sensor%[1]d=%[1]d.5\n", i)
	}
	writeLines(t, c, "plant", lines)
	expectRows := func(search string, want ...string) {
		t.Helper()
		p.search("values", search)
		programs.AwaitAfter(t, time.Minute, "the search finds "+search, func() (bool, string) {
			return p.text(".values b") == strings.Join(want, "\n"), p.text("main")
		})
	}
	p.press("Values")
	p.expect(".values", "Only 100 values")
	expectRows("n149", "149.5")
	expectRows("x') OR ('1'='1")
	p.expect(".values", "No value that you may read")
	expectRows("KILN zone=3 targ", "850")
	p.expect(".values", "3 h") // although its table has a newer row
	p.search("values", "kiln")
	p.expect(".values", "firing", "false", "847.5", "zone=4")
	p.captureBoth("values", ".values b")
	expectRows("inside 4", "20")
	writeLines(t, c, "plant", "kiln,zone=4 inside=21.25")
	p.expect(".values", "21.25")

	writeLines(t, c, "plant", `gauge,k=1 a=21.3456789,b=1234567.89,c=0.000123456789,d=9007199254740993i,e=true,f="on"`)
	p.MustEval(`() => {
		const send = fetch;
		window.statements = new Set();
		window.fetch = (path, options) => (statements.add(String(options?.body)), send(path, options));
	}`)
	expectRows("gauge", "21.346", "1,234,568", "0.00012346", "9007199254740993", "true", "on")
	if reads := p.MustEval(`() => [...statements].filter((s) => /FROM .plant.\..gauge./.test(s))`).Arr(); len(reads) != 1 {
		t.Errorf("the fields of one measurement took %d statements: %v", len(reads), reads)
	}
	// One statement for all these fields would have too many regular expressions, or too many operators.
	writeLines(t, c, "plant", "panel,line=xyz "+apitest.FormatList(40, "f#=7"))
	expectRows("panel x y z", slices.Repeat([]string{"7"}, 40)...)
	writeLines(t, c, "plant", "cabinet,"+apitest.FormatList(100, "t#=xyz")+" "+apitest.FormatList(30, "f#=8"))
	expectRows("cabinet x", slices.Repeat([]string{"8"}, 30)...)

	// More than 100 series, fields or labels contain each of these searches.
	var many strings.Builder
	for i := 400; i > 0; i-- {
		fmt.Fprintf(&many, "probes,sensor=%[1]d heat=%[1]d\nrack ch%[1]d=%[1]d\n", i)
	}
	writeLines(t, c, "plant", many.String())
	for _, search := range []string{"sensor=3", "prob 3", "rack ch3"} {
		expectRows("inside 4", "21.25")
		p.search("values", search)
		p.expect(".values", "Only 100 values")
		expect.Equal(t, p.text(".values tr:first-child b"), "3", search)
	}

	expectRows("inside 4", "21.25")
	p.press("inside")
	p.expectLines("zone=4")
}

func testSenders(t *testing.T, c *programs.Cluster, p tab) {
	programs.Query(t, c.Client, "CREATE TABLE plant.old (ts TIMESTAMP, v INT)")
	if _, err := c.Client.Exec(t.Context(), "INSERT INTO plant.old VALUES (1000, 1)"); err == nil {
		t.Fatal("a row of 1970 was accepted")
	}
	p.press("Overview")
	p.expect(".senders", "root", "127.0.0.1", "plant", "older than KEEP")
	p.captureBoth("senders", ".answer")
}

func TestWallDisplay(t *testing.T) {
	t.Parallel()
	const password = "a long password"
	c := programs.NewCluster(t, 2).Start()
	for _, statement := range []string{
		"CREATE DATABASE plant REPLICA 2", createMeters, "INSERT INTO plant.m1 USING plant.meters TAGS (1) VALUES (NOW, 111)",
		"CREATE USER wall PASS '" + password + "'", "GRANT READ ON plant.* TO wall",
	} {
		programs.Query(t, c.Client, statement)
	}
	c.AwaitHealthy()
	var holder atomic.Int32 // the proxy stands in for the service address, which needs root
	holder.Store(int32(c.Master("plant")))
	address := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: c.Hosts[holder.Load()].HTTP})
		r.Out.Host = r.In.Host
	}})
	t.Cleanup(address.Close)
	endPoint := address.Listener.Addr().String()

	p := open(t, endPoint)
	p.MustElement("[name=display]").MustClick()
	p.logIn("root", "taosdata").expect("#banner", "may do more than read")
	p.capture("login-display")
	p.logIn("wall", password).expect("main", "Is it serving?")
	first := p
	p = tab{p.Browser().MustPage(), t}
	p.load(endPoint)
	p.follow("db", "plant", "table", "meters", "field", "volts", "last", "5m")
	p.expect(".u-legend", "111")

	c.Hosts[holder.Load()].StopWith(syscall.SIGKILL)
	p.expect(".panel", "Cannot load")
	holder.Store(1 - holder.Load())
	survivor := programs.Dial(t, c.Hosts[holder.Load()])
	programs.Query(t, survivor, "INSERT INTO plant.m1 VALUES (NOW, 222)")
	p.expect(".u-legend", "222")

	token := p.MustEval(`() => JSON.parse(localStorage.login).token`).Str()
	expectStatus := func(statement string, want int) {
		t.Helper()
		programs.Query(t, survivor, statement)
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address.URL+"/api/v1/status", nil)
		must(t, err)
		request.Header.Set("Authorization", "Taosd "+token)
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		must(t, response.Body.Close())
		if response.StatusCode != want {
			t.Errorf("after %s, the token gets status %d, want %d", statement, response.StatusCode, want)
		}
	}
	for _, right := range []string{"WRITE ON plant.meters", "INSERT ON plant.*", "UPLOAD ON plant.*", "REPLICATE ON *.*"} {
		expectStatus("GRANT "+right+" TO wall", http.StatusUnauthorized)
		expectStatus("REVOKE "+right+" FROM wall", http.StatusOK)
	}
	for _, option := range []string{"SUPER", "CREATEDB", "IMPORTUSERS"} {
		expectStatus("ALTER USER wall "+option+" 1", http.StatusUnauthorized)
		expectStatus("ALTER USER wall "+option+" 0", http.StatusOK)
	}
	expectStatus("ALTER USER wall ENABLE 0", http.StatusUnauthorized)
	expectStatus("ALTER USER wall ENABLE 1", http.StatusUnauthorized)
	p.expect("#login", "Log in")
	first.expect("#login", "Log in")
}
