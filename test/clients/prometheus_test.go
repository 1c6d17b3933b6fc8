package clients

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestPrometheus runs the printed configuration while the master is killed. Prometheus's own storage is the oracle.
func TestPrometheus(t *testing.T) {
	t.Parallel()
	p := installPair(t, "CREATE DATABASE prom REPLICA 2", "CREATE DATABASE single REPLICA 2 VGROUPS 1",
		"CREATE USER prometheus PASS 'change-me'", "GRANT ALL ON prom.* TO prometheus", "GRANT ALL ON single.* TO prometheus")
	master, start := p.Master("prom"), time.Now().Unix()
	server := startPrometheus(t, p, p.Hosts[master])
	p.awaitProgress("at the start", p.rowCount("single.metrics"))
	p.killHost(master, p.rowCount("prom.metrics"))
	end := fmt.Sprint(time.Now().Unix())

	compare := func(database, endpoint string, form url.Values) {
		t.Helper()
		for _, h := range p.Hosts {
			programs.AwaitAfter(t, maxClientDelay, fmt.Sprint("equal answers in ", database, " to ", endpoint, form), func() (bool, string) {
				want := p.promData("http://"+server.HTTP, endpoint, form)
				got := p.promData(p.url(h.HTTP)+"/prometheus/"+database, endpoint, form)
				return got == want && !strings.Contains(want, "result:[]"), fmt.Sprintf("got %.2000s\nwant %.2000s", got, want)
			})
		}
	}
	for _, database := range []string{"prom", "single"} {
		compare(database, "query", url.Values{"query": {`{job=~".+"}[1h]`}, "time": {end}}) // every sample
	}
	for _, expression := range []string{
		`gone`, `odd`, `count(pump_total{missing=""})`, `rate(pump_total[1m])`, `max by (hall) (increase(pump_total{pump=~"p1.*"}[1m]))`,
		`topk(2, pump_total{hall!="0"} offset 1s)`, `pump_total / on (job) group_left up`, `max_over_time(deriv(pump_total[1m])[5s:1s])`,
		`histogram_quantile(0.9, prometheus_http_request_duration_seconds_bucket)`,
	} {
		compare("prom", "query_range", url.Values{"query": {expression}, "start": {fmt.Sprint(start)}, "end": {end}, "step": {"0.5"}})
	}
	for _, endpoint := range []string{"labels", "label/__name__/values", "series"} {
		compare("prom", endpoint, url.Values{"match[]": {"pump_total", "odd"}})
	}
}

// startPrometheus runs the printed configuration with the addresses of the test and frequent scrapes. In addition,
// the database "single" is written through only one host, so that no second copy can hide a loss.
func startPrometheus(t testing.TB, p pair, only *programs.Process) *programs.Process {
	var scrapes atomic.Int64
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		n := scrapes.Add(1)
		for i := range int64(20) {
			fmt.Fprintf(w, "pump_total{pump=\"p%d\",hall=\"%d\"} %d\n", i, i%3, n*(i+1))
		}
		fmt.Fprint(w, "odd{kind=\"nan\"} NaN\nodd{kind=\"inf\"} +Inf\n")
		if n%4 != 0 {
			fmt.Fprintln(w, "gone 1")
		}
	}))
	t.Cleanup(target.Close)
	config, _, _ := strings.Cut(p.collectorConfig("prom", "--for", "prometheus"), "\n---\n") // a copy of the CA follows
	config += fmt.Sprintf("\n  - {url: 'https://%s/prometheus/v1/remote_write/single', tls_config: {ca_file: '%s'}, "+
		"basic_auth: {username: prometheus, password: change-me}, queue_config: {batch_send_deadline: 1s}}\n", only.HTTP, p.ca)
	server := p.command(installed("prometheus/bin/prometheus"))
	local := strings.NewReplacer("localhost:9090", server.HTTP, "localhost:9100", target.Listener.Addr().String(), "15s", "1s")
	file := filepath.Join(server.Dir, "prometheus.yml")
	if err := os.WriteFile(file, []byte(local.Replace(config)), 0o600); err != nil {
		t.Fatal(err)
	}
	server.Args = []string{"--config.file=" + file, "--storage.tsdb.path=" + filepath.Join(server.Dir, "data"), "--web.listen-address=" + server.HTTP}
	return server.Start()
}

// promData returns the data of a successful response as text. Prometheus ignores the credentials.
func (p pair) promData(base, endpoint string, form url.Values) string {
	t := p.T
	t.Helper()
	request, err := http.NewRequest(http.MethodGet, base+"/api/v1/"+endpoint+"?"+form.Encode(), nil)
	must(t, err)
	request.SetBasicAuth("prometheus", "change-me")
	resp, err := (&http.Transport{TLSClientConfig: p.trusted(), DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var answer struct{ Data, Error any }
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil || answer.Error != nil {
		t.Fatalf("%s, %v: %v, %v", base, form, answer.Error, err)
	}
	return fmt.Sprint(answer.Data)
}
