package console

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// Each signal begins with regular samples, and then departs from them.
func TestUnevenSignals(t *testing.T) {
	t.Parallel()
	start := time.Now().Truncate(day).Add(-30 * day)
	var lines strings.Builder
	add := func(second int, format string, values ...any) {
		fmt.Fprintln(&lines, "press", fmt.Sprintf(format, values...), start.Add(time.Duration(second)*time.Second).UnixMilli())
	}
	for cycle := range 2016 { // two weeks, with 30 seconds of work in each ten minutes
		for second := range 30 {
			add(600*cycle+second, `flow=%d,busy=true,pieces=%di,mode="run"`, 90+20*(second%2), 30*cycle+second)
		}
		add(600*cycle+30, `flow=0,busy=false,mode="idle"`)
	}
	add(605, `mode="jam"`)
	for hour, reading := range []int{5000, 5010, 3, 23} {
		add(3600*hour, "kwh=%d", reading)
	}
	add(18*3600, "young=false")
	add(22*3600, "young=true")
	c := startWith(t, "CREATE DATABASE plant")
	writeLines(t, c, "plant", lines.String())
	browser := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	browser.expect("main", "Is it serving?")

	for _, c := range []struct {
		field, mode string
		from, to    time.Duration
		want        []string
		atCursor    string
	}{
		{field: "flow", to: 14 * day, atCursor: "5 (0 to 110)"},
		{field: "busy", to: 14 * day, want: []string{"true 5%"}},
		{field: "busy", to: 6 * time.Hour, want: []string{"true 5%", "of the time is held"}},
		{field: "mode", to: 14 * day, want: []string{"run 5%", "jam <1%"}},
		{field: "pieces", mode: "rate", to: 20 * day, want: []string{"(6 days ago)"}, atCursor: "0.05"},
		{field: "kwh", mode: "daily", to: day, want: []string{"fell once"}},
		{field: "young", from: -3000 * day, to: 26 * time.Hour, want: []string{"true 50%", "true (held 4 h)"}},
	} {
		t.Run(c.field, func(t *testing.T) {
			p := tab{browser.Page, t}
			p.followRange(start.Add(c.from), c.to-c.from, "table", "press", "field", c.field, c.mode, c.field)
			p.expect(".panel", append(c.want, "plant.press")...)
			p.pointAt(0.5)
			p.expect(".u-legend", c.atCursor)
			p.capture("uneven-" + c.field)
		})
	}
	if text := browser.text(".picker"); strings.Contains(text, "_tag_null") {
		t.Errorf("a measurement without tags offers one:\n%s", text)
	}
}

// After a power cut, the requests in flight get neither a response nor an error.
func TestWallDisplayAfterSilence(t *testing.T) {
	t.Parallel()
	c := startWith(t, "CREATE DATABASE plant", "CREATE USER wall PASS 'a long password'", "GRANT READ ON plant.* TO wall")
	writeLines(t, c, "plant", "kiln inside=111")
	var silent, losesValues atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: c.Hosts[0].HTTP})
	address := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // an incomplete body fails in the host
		r.Body = io.NopCloser(bytes.NewReader(body))
		if silent.Load() || losesValues.Load() && bytes.Contains(body, []byte("kiln")) {
			<-t.Context().Done()
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(address.Close)
	p := open(t, address.Listener.Addr().String())
	p.MustElement("[name=display]").MustClick()
	p.logIn("wall", "a long password").press("Values")
	p.expect(".values", "111")

	silent.Store(true)
	p.expect("#banner", "not answering")
	p.expect(".values.outdated", "111")
	writeLines(t, c, "plant", "kiln inside=222")
	silent.Store(false)
	p.expect(".values", "222")
	programs.Await(t, "the page is no longer grey", func() bool { return p.text(".outdated") == "" })

	// If the address moves quickly, the status never fails, and only the page's own request is lost.
	losesValues.Store(true)
	p.expect(".live-status", "Not live: last updated at")
	p.captureSizes("values-not-live")
	writeLines(t, c, "plant", "kiln inside=333")
	losesValues.Store(false)
	p.expect(".values", "333")
	programs.Await(t, "the page is live again", func() bool { return p.text(".live-status") == "" })
}

// A meter has last sent 60 kW, 200 days ago.
func TestTrendsEndWithHoldTime(t *testing.T) {
	t.Parallel()
	c := startWith(t, "CREATE DATABASE plant")
	writeLines(t, c, "plant", fmt.Sprint("meters,meter=dead kw=60 ", time.Now().Add(-200*day).UnixMilli(), "\nmeters,meter=new kw=20"))
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	p.expect("main", "Is it serving?")

	p.follow("db", "plant", "table", "meters", "field", "kw", "last", "7d")
	p.expect("main", "holds the last value for up to 30d")
	p.expectLines("meter=new")
	if got := p.csv("kw"); strings.Contains(got, "dead") {
		t.Errorf("the dead meter has means:\n%s", got)
	}

	p.press("1y")
	p.expect(".u-legend", "60 (200 days ago)")
	if p.peak(0.5) == 0 || p.peak(0.7) > 0 {
		t.Error("the value must be held for 30 days, and no longer")
	}
	p.captureBoth("hold-time", ".u-over")

	p.MustElement("[aria-label='Hold time']").MustSelect("366d")
	p.expect(".u-legend", "60 (held 200 days)")
	p.MustReload()
	p.expect("main", "for up to 366d", "60 (held 200 days)")
}
