package clients

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
)

// This file runs the manual's commands for clients unchanged, against the README's site. The arbitrator's machine serves
// as the client's machine.

const clientsPage = "guides/data/clients.md"

// readmeSite installs the README's site, and returns it with a machine that has ca.crt in its Home.
func readmeSite(t *testing.T) (*readme.Site, *readme.Machine) {
	t.Helper()
	site := readme.NewNetwork(t).Install(readme.Command(t, "tnode init "))
	site.CopyCA(site.Arbitrator, "ca.crt")
	return site, site.Arbitrator
}

// runSQL runs the first SQL block of a page or section on the first host.
func runSQL(t *testing.T, site *readme.Site, ref string) {
	t.Helper()
	site.Hosts[0].Run(t, "tnode sql <<'END'\n"+docs.Blocks(t, ref, "sql")[0]+"END")
}

// createAccount runs the first shell block of a page or section on the first host, and returns the password that it prints.
func createAccount(t *testing.T, site *readme.Site, ref string) (password string) {
	t.Helper()
	out := site.Hosts[0].Run(t, docs.Blocks(t, ref, "sh")[0], "tnode_")
	return regexp.MustCompile(`tnode_\w+`).FindString(out)
}

// An exampleRun is one example, with the commands that the guide prints for it.
type exampleRun struct {
	name, script string
	untilEnter   bool   // it writes to meters until it reads a line, and otherwise one row to pumps
	success      string // part of its output if it has stored its rows
	refusal      string // part of its output if it does not trust the host
}

// prepareExamples copies the examples to the machine. The machine reaches no registry, so the libraries from
// CLIENTS_DIR take the place of the guide's mvn, pip and npm.
func prepareExamples(t *testing.T, m *readme.Machine) []exampleRun {
	tree, err := filepath.Abs("../..")
	must(t, err)
	m.Run(t, fmt.Sprintf("cp -r %s/examples .; mkdir examples/java/target; ln -s %s examples/java/target/dependency; ln -s %s examples/node",
		tree, installed("jdbc"), installed("node/node_modules")))

	printed := func(section, prefix string) string { return docs.Command(t, clientsPage+"#"+section, prefix) }
	java := printed("java", "cd ") + "; exec " + printed("java", "java ")
	python := "PATH=" + installed("python/bin") + "; " + printed("python", "cd ") + "; exec " + printed("python", "python ")
	node := "cd examples/node; " + printed("nodejs", "echo ")
	return []exampleRun{
		{"Java", java, true, "232.0", "retrying: "}, // the driver hides the cause
		{"Python", python, true, "232.0", "certificate"},
		{"Go", "cd " + tree + "; " + printed("go", "echo "), false, "pump 1: last flow ", "certificate"},
		{"influx.js", node, false, "readings stored: 1", "certificate"},
		{"influxdb-client.js", strings.Replace(node, "influx.js", "influxdb-client.js", 1), false, "readings stored: 1", "certificate"},
	}
}

// TestClientGuide follows the page from top to bottom. Each example must store its rows at the right time, and must
// refuse a host with another name or CA.
func TestClientGuide(t *testing.T) {
	t.Parallel()
	site, m := readmeSite(t)
	for curl := range strings.Lines(docs.Blocks(t, clientsPage+"#query-and-write-with-curl", "sh")[0]) {
		m.Run(t, readme.WithPassword(curl))
	}
	site.Show(t, "SELECT flow FROM plant.pumps").Want(t, 1, "flow=42.5")

	password := createAccount(t, site, clientsPage+"#prepare-the-examples")
	exports := strings.Replace(docs.Blocks(t, clientsPage+"#prepare-the-examples", "sh")[1], "=PASSWORD", "="+password, 1)
	m.Run(t, "tnode init --tls -c other/tnode.cfg --set fqdn=a.example.com a.example.com")
	impostors := map[string]string{
		"another CA":   "export TNODE_CA=$PWD/other/ca.crt\n",
		"another name": fmt.Sprintf("export TNODE_HOST1=%s:6041 TNODE_HOST2=%[1]s:6041\n", site.Hosts[0].Address),
	}

	for _, e := range prepareExamples(t, m) {
		t.Run(e.name, func(t *testing.T) {
			p := pair{Cluster: &programs.Cluster{T: t, Client: site.Client}}
			table, stored := "plant.pumps", " WHERE _rowts = '2026-12-28T00:00:00Z' AND flow = 12.5"
			if e.untilEnter {
				table, stored = "plant.meters", " WHERE ts BETWEEN NOW - 1h AND NOW"
			}

			program := m.Process(t, "bash", "-ec", exports+e.script)
			finish := startWriter(t, program)
			count := p.rowCount(table + stored)
			programs.AwaitAfter(t, maxClientDelay, "a row has the right time", func() (bool, string) { return count() > 0, "" })
			if out := finish(); !strings.Contains(out, e.success) {
				t.Errorf("the output lacks %q", e.success)
			}
			site.Run(t, "DELETE FROM "+table)

			for name, change := range impostors {
				// Node.js retries forever. Its pipeline ends with the PID namespace.
				program := m.Process(t, "unshare", "--pid", "--kill-child", "bash", "-ec", exports+change+e.script)
				startWriter(t, program)
				awaitOutput(t, program, e.refusal)
				program.StopWith(syscall.SIGKILL)
				if rows := p.rowCount(table)(); rows > 0 {
					t.Errorf("it has sent %d rows to a host with %s", rows, name)
				}
			}
		})
	}
}

func TestRemoteCommands(t *testing.T) {
	t.Parallel()
	site, m := readmeSite(t)
	runSQL(t, site, "guides/data/queries.md#sample-data")
	password := createAccount(t, site, "guides/data/grafana.md")
	site.Run(t, "CREATE USER feeder PASS 'another long one'", "GRANT INSERT ON plant.* TO feeder")
	login := strings.NewReplacer("grafana:PASSWORD", "grafana:"+password, "USER", "root", "PASSWORD", "'"+readme.Password+"'")
	m.Run(t, `curl --cacert ca.crt -u 'feeder:another long one' -d 'pump bar=2.5' 'https://a.example.com:6041/write?db=plant'`)

	for _, c := range []struct{ page, prefix, want string }{
		{"guides/data/grafana.md", "curl", `[["pumps"]]`},
		{"guides/data/influxdb.md", "SSL_CERT_FILE=", " 2.5"},
		{"guides/operate/monitoring.md", "tnode status -h", "b.example.com:6030"},
		{"reference/security.md", "curl", `["sample"]`},
		{"reference/line-protocol.md", "curl", ""},
	} {
		m.Run(t, readme.WithPassword(login.Replace(docs.Command(t, c.page, c.prefix))), c.want)
	}
	site.Show(t, "SELECT flow FROM plant.pump WHERE site = 'north'").Want(t, 1, "flow=12.5")
}

func TestScrapeConfiguration(t *testing.T) {
	t.Parallel()
	_, m := readmeSite(t)
	rules, err := filepath.Abs("../../packaging/prometheus/alerts.yaml")
	must(t, err)
	m.Run(t, "mkdir -p /etc/prometheus; cp ca.crt /etc/prometheus/tnode.crt; cp "+rules+" /etc/prometheus")
	m.Save("prometheus.yml", "global: {scrape_interval: 2s}\n"+docs.Blocks(t, "reference/alarms.md#rules-for-prometheus", "yaml")[0])
	m.Process(t, installed("prometheus/bin/prometheus"), "--config.file=prometheus.yml").Start()

	programs.AwaitAfter(t, maxClientDelay, "both hosts are up", func() (bool, string) {
		out, _ := m.Try(`curl -s localhost:9090/api/v1/query -d 'query=sum(up{job="tnode"})'`) // it fails until Prometheus listens
		return strings.Contains(out, `,"2"]`), out
	})
}
