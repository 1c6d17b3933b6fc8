package monitoring

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// grafanaDashboard is the part of Grafana's dashboard format that the tests check.
type grafanaDashboard struct {
	UID, Title    string
	SchemaVersion int
	Panels        []struct {
		ID                       int
		Type, Title, Description string
		GridPos                  struct{ X, Y, W, H int }
		Targets                  []struct{ RefID, Expr string }
	}
}

func readDashboard(t *testing.T) grafanaDashboard {
	t.Helper()
	var b grafanaDashboard
	if err := json.Unmarshal([]byte(read(t, dashboard)), &b); err != nil {
		t.Fatal(err)
	}
	return b
}

// Every panel has its own grid area, a description, and expressions that Prometheus can parse.
func TestDashboard(t *testing.T) {
	b := readDashboard(t)
	if b.UID == "" || b.Title == "" || b.SchemaVersion == 0 || len(b.Panels) == 0 {
		t.Errorf("incomplete dashboard: %+v", b)
	}
	seen, taken := map[int]bool{}, map[[2]int]string{}
	var rules strings.Builder
	rules.WriteString("groups: [{name: dashboard, rules: [")
	for _, p := range b.Panels {
		if seen[p.ID] || p.Title == "" || p.Description == "" || len(p.Targets) == 0 {
			t.Errorf("panel %d %q: duplicate id, or missing title, description or targets", p.ID, p.Title)
		}
		seen[p.ID] = true
		for x := p.GridPos.X; x < p.GridPos.X+p.GridPos.W; x++ {
			for y := p.GridPos.Y; y < p.GridPos.Y+p.GridPos.H; y++ {
				if other := taken[[2]int{x, y}]; other != "" || x >= 24 {
					t.Fatalf("%q overlaps %q, or extends beyond the grid", p.Title, other)
				}
				taken[[2]int{x, y}] = p.Title
			}
		}
		for _, target := range p.Targets {
			expr := strings.ReplaceAll(target.Expr, "$__rate_interval", "1m")
			fmt.Fprintf(&rules, "{record: 'panel:%d:%s', expr: %q},\n", p.ID, target.RefID, expr)
		}
	}
	promtool(t, rules.String()+"]}]\n", "check", "rules")
}

var (
	metric          = regexp.MustCompile(`\b(?:tnode|tarbitrator)_[a-z_]+`)
	histogramSuffix = regexp.MustCompile(`_(?:bucket|sum|count)$`) // series of a histogram
	typeLine        = regexp.MustCompile(`(?m)^# TYPE (\w+) (\w+)$`)
	comment         = regexp.MustCompile(`(?m)^\s*#.*$`)
)

// Every metric that the rules, the dashboard or the manual use appears in the /metrics output of a
// program, and Prometheus can parse that output.
func TestMetricsExist(t *testing.T) {
	text := metrics(t)
	kinds := map[string]string{}
	for _, m := range typeLine.FindAllStringSubmatch(text, -1) {
		kinds[m[1]] = m[2]
	}
	for _, name := range []string{"tnode_pipe_resync_percent", "tnode_pipe_runway_seconds"} { // an idle pipe has no sample of these
		if strings.Contains(read(t, "../../node/pipemetrics.go"), `"`+name+`"`) {
			kinds[name] = "gauge"
		}
	}
	referenced := comment.ReplaceAllString(read(t, rules), "") + read(t, manual)
	for _, p := range readDashboard(t).Panels {
		for _, target := range p.Targets {
			referenced += "\n" + target.Expr
		}
	}
	names := metric.FindAllString(referenced, -1)
	if len(names) < 20 {
		t.Errorf("only %d names found: %v", len(names), names)
	}
	for _, name := range names {
		if kinds[name] == "" && kinds[histogramSuffix.ReplaceAllString(name, "")] != "histogram" {
			t.Errorf("neither program exports %s", name)
		}
	}
	lint(t, text)
}

// lint checks text with promtool. It tolerates counters whose names do not end in _total.
func lint(t *testing.T, text string) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		prereq.Missing(t, "promtool is not installed: apt-get install prometheus")
	}
	cmd := exec.Command("promtool", "check", "metrics")
	cmd.Stdin = strings.NewReader(text)
	out, _ := cmd.CombinedOutput() // the output is checked instead of the exit code
	for line := range strings.Lines(string(out)) {
		if !strings.HasSuffix(line, "counter metrics should have \"_total\" suffix\n") {
			t.Errorf("promtool check metrics: %s", line)
		}
	}
}

// metrics runs a data host with a pipe, and an arbitrator. It returns their metrics.
func metrics(t *testing.T) string {
	t.Helper()
	host, sink, arb := programs.NewHost(t, "", "").Start(), programs.NewHost(t, "", "").Start(), programs.NewArbitrator(t).Start()
	c := programs.Dial(t, host)
	programs.Query(t, programs.Dial(t, sink), "SHOW DATABASES") // waits until the sink is ready
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 1")
	programs.Query(t, c, "CREATE PIPE p WITH SINK ('sink.node-urls'='"+sink.HTTP+"')")
	// A metric appears with its first sample. These are the last ones.
	return fetch(t, host, "tnode_next_failure_stops_service{", "tnode_alarm{", "tnode_pipe_diff_entries{") + fetch(t, arb, "tarbitrator_clusters 0")
}

// fetch waits until a program's metrics contain all of want, and returns them.
func fetch(t *testing.T, p *programs.Process, want ...string) (text string) {
	t.Helper()
	programs.AwaitSeen(t, fmt.Sprint("the metrics have ", want), func() (bool, string) {
		resp, err := http.Get("http://" + p.HTTP + "/metrics")
		if err != nil {
			return false, err.Error()
		}
		defer resp.Body.Close()
		b, _ := io.ReadAll(resp.Body)
		text = string(b)
		return !slices.ContainsFunc(want, func(s string) bool { return !strings.Contains(text, s) }), text
	})
	return text
}
