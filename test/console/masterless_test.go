package console

import (
	"crypto/tls"
	"encoding/csv"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func tnode(t *testing.T, args ...string) string {
	t.Helper()
	code, out := programs.Run(t, "", "tnode", args...)
	if code != 0 {
		t.Fatalf("tnode %v: exit code %d: %s", args, code, out)
	}
	return out
}

// After a blackout only one host of a site with TLS returns. The crew wants to see what led up to it.
func TestLastHostShowsLastNight(t *testing.T) {
	t.Parallel()
	c := programs.NewCluster(t, 2).Start()
	other, last := c.Hosts[0], c.Hosts[1]
	for _, statement := range []string{
		"CREATE DATABASE plant REPLICA 2 PRECISION 'ns'", "CREATE USER crew PASS 'a long password'", "GRANT READ ON plant.* TO crew",
	} {
		programs.Query(t, c.Client, statement)
	}
	const minutes = 48 * 60
	var lines strings.Builder
	for i := range minutes {
		at := time.Now().Add(time.Duration(-i) * time.Minute)
		fmt.Fprintf(&lines, "boiler,n=1 heat=%.1f %d\n", 60+9*math.Sin(float64(i)/90), at.UnixMilli())
	}
	writeLines(t, c, "plant", lines.String())
	for _, h := range c.Hosts {
		tnode(t, "init", "--tls", "-c", h.Conf)
		h.Stop()
		h.Start()
	}
	programs.AwaitSeen(t, "both hosts are back", func() (bool, string) {
		_, out := programs.Run(t, "", "tnode", "status", "-c", last.Conf)
		return strings.Contains(out, "fully available"), out
	})

	// The proxy stands for the service address, which the survivor holds until it has no quorum.
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: last.HTTP})
	proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} //nolint:gosec // on loopback
	address := httptest.NewServer(proxy)
	t.Cleanup(address.Close)
	p := open(t, address.Listener.Addr().String())
	p.Browser().MustIgnoreCertErrors(true)
	p.logIn("crew", "a long password").press("Values")
	p.expect(".values", "boiler")

	address.Close()
	for _, machine := range c.Processes() {
		machine.StopWith(syscall.SIGKILL)
	}
	p.expect("#banner", "not answering", "dnode 1 (127.0.0.1)", "dnode 2 (127.0.0.1)")
	p.capture("last-host-links")
	last.Start().AwaitLog("msg=serving")
	link := p.MustEval(`() => document.querySelector('#banner a:last-child').href`).Str()
	programs.Await(t, "the console of the last host opens", func() bool {
		return p.Navigate(link) == nil && p.WaitLoad() == nil && strings.Contains(p.text("body"), " theme")
	})

	p.logIn("crew", "a long password").press("Trends")
	for _, choice := range []string{"boiler", "heat", "Last night"} {
		p.click(choice)
	}
	p.expectLines("n=1")
	p.expect("#stale", "Not live: complete until")
	if p.peak(0.01) == 0 {
		t.Error("the chart of last night is empty")
	}
	p.capture("last-host-trends")
	if file := p.csv("heat"); strings.Count(file, "\n") < 10 {
		t.Errorf("the CSV file of the chart is %q", file)
	}
	p.click("5m")
	checkCSVEnd(t, p, last)
	out := tnode(t, "export", "--stale", "-c", last.Conf, "-d", "plant", "--table", "boiler", filepath.Join(t.TempDir(), "boiler.csv"))
	if !strings.Contains(out, fmt.Sprint(minutes, " rows")) || !strings.Contains(out, "Not live") {
		t.Errorf("tnode export printed %s", out)
	}

	p.press("Values")
	p.expect("main", "Not live", "boiler")
	p.capture("last-host-values")
	p.press("Query")
	p.run("SELECT COUNT(*) FROM plant.boiler")
	p.expect(".result", "Not live", fmt.Sprint(minutes))
	p.capture("last-host-query")

	// The old result keeps its notice when a master is back.
	other.Start()
	programs.AwaitAfter(t, time.Minute, "the page is live again", func() (bool, string) { return p.text("#stale") == "", p.text("main") })
	p.expect(".result", "Not live")
	p.press("Values")
	p.expect(".values b", "60")
}

// checkCSVEnd checks that the CSV file of the last five minutes holds no value beyond the time until which the host is complete.
func checkCSVEnd(t *testing.T, p tab, host *programs.Process) {
	t.Helper()
	_, text, _ := strings.Cut(tnode(t, "sql", "--stale", "-c", host.Conf, "-s", "SELECT COUNT(*) FROM plant.boiler"), "complete until ")
	until, err := time.Parse(time.DateTime+" -07:00", strings.TrimSpace(strings.SplitN(text, "\n", 2)[0]))
	if err != nil {
		t.Fatal(err)
	}

	var last time.Time
	programs.AwaitSeen(t, "the chart shows the last five minutes", func() (bool, string) {
		file := p.csv("heat")
		rows, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(file, "\ufeff"))).ReadAll()
		if err != nil || len(rows) < 2 {
			return false, file
		}
		first, firstErr := time.Parse(time.RFC3339, rows[1][0])
		last, err = time.Parse(time.RFC3339, rows[len(rows)-1][0])
		return firstErr == nil && err == nil && time.Since(first) < 10*time.Minute, file
	})
	if last.After(until.Add(time.Second)) { // the printed time is rounded down
		t.Errorf("the CSV file has a window at %v, but the host is complete only until %v", last, until)
	}
}
