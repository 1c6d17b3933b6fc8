package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestFaultsFireTheirAlerts monitors a cluster with a real Prometheus and the rules in packaging.
// Each fault must fire exactly its own alerts, which must resolve when the fault ends.
func TestFaultsFireTheirAlerts(t *testing.T) {
	if _, err := exec.LookPath("prometheus"); err != nil {
		prereq.Missing(t, "prometheus is not installed: apt-get install prometheus")
	}
	cl := newCluster(t, rig.Options{Disks: true, Flags: []string{"--http", ":6043"}})
	p := startPrometheus(cl)
	p.awaitFiring()
	var all []string
	for i, fault := range []struct {
		name       string
		begin, end func()
		alerts     []string
	}{
		{"a data host dies", func() { cl.kill(rig.B) }, func() { cl.start(rig.B) }, []string{"WarningAlarm"}},
		{"the arbitrator dies", func() { cl.kill(rig.Arbitrator) }, func() { cl.start(rig.Arbitrator) }, []string{"WarningAlarm"}},
		{"a disk is full", func() { cl.must(cl.FillDisk(rig.A, 8<<20)) }, func() { cl.must(cl.UnfillDisk(rig.A)) }, []string{"CriticalAlarm"}},
		{"two of three die", func() { cl.kill(rig.Arbitrator, rig.B) }, func() { cl.start(rig.Arbitrator, rig.B) },
			[]string{"CriticalAlarm", "WarningAlarm"}},
		{"both data hosts die", func() { cl.kill(rig.A, rig.B) }, func() { cl.start(rig.A, rig.B) }, []string{"AllHostsDown"}},
	} {
		t.Log(fault.name)
		cl.awaitHealthy()
		began := time.Now()
		fault.begin()
		p.awaitFiring(fault.alerts...)
		if i == 0 { // the alarms panel has data now
			p.awaitPanelData(false)
		}
		if got := p.fired(time.Since(began)); !slices.Equal(got, fault.alerts) {
			t.Errorf("%s: %v have fired, want %v", fault.name, got, fault.alerts)
		}
		fault.end()
		p.awaitFiring()
		all = append(all, fault.alerts...)
	}
	slices.Sort(all)
	if ever := p.fired(time.Hour); !slices.Equal(ever, slices.Compact(all)) {
		t.Errorf("alerts over the whole test: %v, want %v", ever, slices.Compact(all))
	}
	p.checkPipeAlert()
}

// checkPipeAlert creates a pipe whose initial sync hits a schema conflict, and checks the pipe
// panels and the alert.
func (p *prometheus) checkPipeAlert() {
	sink, err := rig.New(p.t.TempDir(), rig.Options{Bin: rig.Bin()})
	p.must(err)
	defer func() { p.must(sink.Close()) }()
	ctx, cancel := context.WithTimeout(p.t.Context(), waitTimeout)
	defer cancel()
	p.must(rig.Connect(p.Rig, sink), sink.UpAlone(ctx))
	p.must(sink.SQL(ctx, rig.A, "CREATE DATABASE odd VGROUPS 1"), sink.SQL(ctx, rig.A, "CREATE TABLE odd.t (ts TIMESTAMP, v DOUBLE)"))
	p.awaitHealthy()
	p.query(p.both(), "CREATE DATABASE odd REPLICA 2 VGROUPS 1")
	p.query(p.both(), "CREATE TABLE odd.t (ts TIMESTAMP, v INT)")
	p.query(p.both(), fmt.Sprintf("CREATE PIPE p WITH SINK ('sink.merge'='true', 'sink.node-urls'='%s', 'sink.password'='%s')", sink.EndPoint(rig.A), rig.Password))
	p.awaitPanelData(true)
	p.awaitFiring("CriticalAlarm")
}

// prometheus is a Prometheus server that scrapes the machines of a rig from outside.
type prometheus struct {
	*cluster
	address string
}

func startPrometheus(cl *cluster) *prometheus {
	cl.t.Helper()
	rules, err := filepath.Abs("../../packaging/prometheus/alerts.yaml")
	cl.must(err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	cl.must(err)
	l.Close() // the port is unlikely to be taken in this network namespace
	p := &prometheus{cl, l.Addr().String()}
	dir := cl.t.TempDir()
	config := filepath.Join(dir, "prometheus.yml")
	cl.must(os.WriteFile(config, fmt.Appendf(nil, `
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [%s]
scrape_configs:
  - {job_name: tnode, static_configs: [{targets: ['%s', '%s']}]}
  - {job_name: tarbitrator, static_configs: [{targets: ['%s']}]}
`, rules, cl.EndPoint(rig.A), cl.EndPoint(rig.B), cl.MetricsEndPoint()), 0o600))
	cmd := exec.Command("prometheus", "--config.file="+config, "--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+p.address)
	log, err := os.Create(filepath.Join(dir, "log"))
	cl.must(err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	cl.must(cmd.Start())
	cl.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if cl.t.Failed() {
			b, _ := os.ReadFile(log.Name())
			cl.t.Logf("log of prometheus:\n%s", b)
		}
	})
	cl.await("prometheus reaches all three", func() bool { return len(p.names("up == 1")) == 3 })
	return p
}

// awaitFiring waits until these alerts fire and no other.
func (p *prometheus) awaitFiring(want ...string) {
	p.t.Helper()
	var got []string
	defer func() {
		if p.t.Failed() {
			p.t.Logf("firing: %v, want %v: %v", got, want, p.names("tnode_alarm"))
		}
	}()
	p.await("the alerts "+strings.Join(want, ", "), func() bool {
		got = p.names(`count by (alertname) (ALERTS{alertstate="firing"})`)
		return slices.Equal(got, want) && got != nil
	})
}

// fired returns the alerts that fired within the given time, however briefly.
func (p *prometheus) fired(within time.Duration) []string {
	return p.names(fmt.Sprintf(`count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[%dms]))`, within.Milliseconds()))
}

// awaitPanelData waits until dashboard panels have data: the pipe panels if pipes is set, and all
// others otherwise.
func (p *prometheus) awaitPanelData(pipes bool) {
	p.t.Helper()
	b, err := os.ReadFile("../../packaging/grafana/dashboard.json")
	p.must(err)
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	p.must(json.Unmarshal(b, &dashboard))
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			query := strings.ReplaceAll(target.Expr, "$__rate_interval", "1m")
			if strings.Contains(query, "tnode_pipe_") != pipes {
				continue
			}
			p.await("the panel "+panel.Title+" has data", func() bool {
				p.write(rig.A)
				// A panel shows a range, and a short resync may already have ended.
				return len(p.names("last_over_time(("+query+")[1m:500ms])")) > 0
			})
		}
	}
}

// names runs a query and returns the alert name of each series, or its labels if it has none. It
// returns nil if Prometheus does not respond.
func (p *prometheus) names(query string) []string {
	resp, err := http.Get("http://" + p.address + "/api/v1/query?query=" + url.QueryEscape(query))
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	var answer struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if json.NewDecoder(resp.Body).Decode(&answer) != nil {
		return nil
	}
	list := []string{}
	for _, r := range answer.Data.Result {
		name := r.Metric["alertname"]
		if name == "" {
			name = fmt.Sprint(r.Metric)
		}
		list = append(list, name)
	}
	slices.Sort(list)
	return list
}
