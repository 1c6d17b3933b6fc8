package stability

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A site is a pair that uses enough features to have a sample of every documented metric.
type site struct {
	pair   *programs.Cluster
	sink   *programs.Process
	client *client.Client // of the pair; its database is d
}

func startSite(t *testing.T) *site {
	s := &site{sink: programs.NewHost(t, "", "").Start(), pair: programs.NewCluster(t, 2, "labels dc=a").Start()}
	programs.Query(t, programs.Dial(t, s.sink), "SHOW DATABASES") // waits until the sink is ready
	programs.Query(t, programs.Dial(t, s.pair.Hosts...), "CREATE DATABASE d VGROUPS 1 REPLICA 2")

	config := client.DefaultConfig()
	config.Database = "d"
	s.client = programs.DialWith(t, config, s.pair.Hosts...)
	for _, statement := range []string{
		"CREATE STABLE s (ts TIMESTAMP, v DOUBLE) TAGS (n INT)",
		"CREATE TABLE t USING s TAGS (1)",
		"CREATE VIEW recent AS SELECT * FROM s",
		"CREATE ALARM high ON s WHEN v > 1",
		"CREATE PIPE running WITH SOURCE ('source.databases'='d') WITH SINK ('sink.node-urls'='" + s.sink.HTTP + "')",
		"CREATE DATABASE e VGROUPS 1",
		"CREATE TABLE e.t (ts TIMESTAMP, v DOUBLE)",
		"INSERT INTO e.t VALUES (NOW, 1)",
		"CREATE PIPE resyncing WITH SOURCE ('source.databases'='e') WITH SINK ('sink.node-urls'='" + refuseDeliveries(t, s.sink) + "')",
	} {
		programs.Query(t, s.client, statement)
	}
	return s
}

// refuseDeliveries returns the URL of a proxy for sink, through which a pipe begins a resync but cannot end it.
func refuseDeliveries(t *testing.T, sink *programs.Process) string {
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: sink.HTTP})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == pipes.PathDeliver {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// tnode runs a command on the first host, and returns its output. It ignores the exit code, which may report the cluster's health.
func (s *site) tnode(t *testing.T, command string, more ...string) string {
	_, output := programs.Run(t, "", "tnode", slices.Concat(strings.Fields(command), []string{"--config", s.pair.Hosts[0].Conf}, more)...)
	return output
}

// query runs a statement that the page promises.
func (s *site) query(t *testing.T, statement string) (rows *client.Rows) {
	programs.AwaitSeen(t, pagePath+" promises "+statement, func() (bool, string) {
		var err error
		rows, err = s.client.Query(t.Context(), statement) // alarm_log is created in the background
		return err == nil, fmt.Sprint(err)
	})
	return rows
}

// These match the parts of the manual's table of SHOW statements, which is generated from the parser's.
var (
	showRow      = regexp.MustCompile("(?m)^\\| `(SHOW .*?)` \\|")
	optionalPart = regexp.MustCompile(` ?\[[^\]]*[^.]\]|\[db\.\]`)
	placeholder  = regexp.MustCompile(` [a-z]+`)
)

// columns returns the columns of each SHOW statement, and of the tables that the database itself defines.
func (s *site) columns(t *testing.T) (names []string) {
	addColumns := func(source, statement string) {
		for _, c := range s.query(t, statement).Columns {
			names = append(names, source+": "+c.Name)
		}
	}

	isExcluded := exclusions(t)
	examples := strings.NewReplacer(" id", " 1", " db", " d", " stable", " s", " table", " t", " view", " recent")
	for _, m := range showRow.FindAllStringSubmatch(docs.Read(t, "reference/sql.md#show"), -1) {
		syntax := optionalPart.ReplaceAllString(m[1], "")
		if keywords := placeholder.ReplaceAllString(syntax, ""); !isExcluded(keywords) {
			addColumns(keywords, examples.Replace(syntax))
		}
	}
	addColumns("DESCRIBE", "DESCRIBE s")

	tables := []string{"alarm_log.history"}
	for _, row := range s.query(t, "SHOW information_schema.TABLES").Data {
		tables = append(tables, "information_schema."+client.Text(row[0]))
	}
	for _, table := range tables {
		addColumns(table, "SELECT * FROM "+table)
	}
	return names
}

// keys returns the keys of the configuration file.
func (s *site) keys(t *testing.T) (names []string) {
	for _, row := range s.query(t, "SHOW VARIABLES").Data {
		names = append(names, client.Text(row[0]))
	}
	return names
}

// leaseVariables returns the variables that tnode lease run passes to its command.
func (s *site) leaseVariables(t *testing.T) (names []string) {
	for _, m := range regexp.MustCompile(`(?m)^(TNODE_LEASE\w*)=`).FindAllStringSubmatch(s.tnode(t, "lease run", "job", "--", "env"), -1) {
		names = append(names, "$"+m[1])
	}
	return names
}

// These match the name of a metric in a document, and the parts of Prometheus's text format.
var (
	metricName      = regexp.MustCompile(`\b(?:tnode|tarbitrator)_[a-z_]*[a-z]\b`)
	histogramSuffix = regexp.MustCompile(`_(?:bucket|sum|count)$`)
	metricLabel     = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
)

func documentedMetrics(t *testing.T) []string {
	return metricName.FindAllString(docs.Read(t, "reference/metrics.md"), -1)
}

// metrics returns the type and the labels of each documented metric.
func (s *site) metrics(t *testing.T) (names []string) {
	documented := documentedMetrics(t)
	served := map[string][]string{}

	// A metric appears with its first sample, and some need recent writes.
	programs.AwaitSeen(t, "the programs serve the metrics that "+pagePath+" promises", func() (bool, string) {
		if _, err := s.client.WriteLines(t.Context(), "d", "ms", []byte("lines v=1")); err != nil {
			return false, err.Error()
		}
		for _, p := range append(s.pair.Processes(), s.sink) {
			addMetrics(served, scrape(t, p))
		}
		missing := slices.DeleteFunc(slices.Clone(documented), func(name string) bool { return served[name] != nil })
		return len(missing) == 0, fmt.Sprint("missing: ", missing)
	})

	for _, name := range documented {
		for _, property := range served[name] {
			names = append(names, name+" "+property)
		}
	}
	return names
}

// addMetrics adds the type and the labels of each metric that has a sample in text.
func addMetrics(served map[string][]string, text string) {
	var name, kind string
	for line := range strings.Lines(text) {
		if declaration, ok := strings.CutPrefix(line, "# TYPE "); ok {
			name, kind, _ = strings.Cut(strings.TrimSpace(declaration), " ")
		}
		if strings.HasPrefix(line, "#") {
			continue
		}

		properties := append(served[name], kind)
		for _, m := range metricLabel.FindAllStringSubmatch(line, -1) {
			properties = append(properties, "label "+m[1])
		}
		slices.Sort(properties)
		served[name] = slices.Compact(properties)
	}
}

func scrape(t *testing.T, p *programs.Process) string {
	response, err := http.Get("http://" + p.HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	if response.StatusCode != http.StatusOK { // the arbitrator refuses while its loop is busy
		return ""
	}
	return string(text)
}

// Operators copy the rules and the dashboard, and keep their copies across upgrades.
func TestSuppliedFilesUseStableMetrics(t *testing.T) {
	for _, file := range []string{"packaging/prometheus/alerts.yaml", "packaging/grafana/dashboard.json", "docs/reference/alarms.md"} {
		var used []string
		for _, name := range metricName.FindAllString(docs.Read(t, "../"+file), -1) {
			used = append(used, histogramSuffix.ReplaceAllString(name, ""))
		}
		if unstable := without(used, documentedMetrics(t)); len(unstable) > 0 {
			t.Errorf("%s uses %v, which %s does not promise: add them to docs/reference/metrics.md", file, unstable, pagePath)
		}
	}
}
