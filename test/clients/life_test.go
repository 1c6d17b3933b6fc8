package clients

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestSiteLife installs the README's site, and changes it with the commands of the guides. Telegraf and a program
// are set up on the first day, and never touched again. life.check states what must hold after each step.
func TestSiteLife(t *testing.T) {
	l := newLife(t)
	for _, step := range []struct {
		what string
		do   func()
	}{
		{"the site is installed", l.install},
		{"a service address is added", func() { l.setServiceAddress("50") }},
		{"the service address is renumbered", func() { l.setServiceAddress("51") }},
		{"a host is renamed", l.rename},
		{"a third host is added", l.addHost},
		{"the third host is removed", l.removeHost},
		{"a stream is added", l.addStream},
		{"a second cluster is added", l.addCluster},
		{"the metrics are scraped", l.scrape},
		{"the site burns, and is rebuilt under other names", l.burnAndRebuild},
	} {
		began := time.Now()
		t.Log("next:", step.what)
		step.do()
		l.check()
		t.Logf("%s: %v", step.what, time.Since(began).Round(time.Second))
	}
}

// A life is the state of TestSiteLife.
type life struct {
	*network
	arbitrator *machine
	hosts      []*machine // the present data hosts
	office     *machine   // the second cluster, or nil
	desk       *machine   // runs all clients

	telegraf, program *programs.Process
	// visitors has each name that clients use, and the copy of ca.crt on desk from the day when it was introduced.
	visitors  map[string]string
	address   string // the present service address, or ""
	hasStream bool
	scraped   bool
}

func newLife(t *testing.T) *life {
	if _, inside := rig.Inside(); !inside {
		prereq.Missing(t, "network namespaces need root")
	}
	n := newNetwork(t)
	return &life{
		network:    n,
		arbitrator: n.newMachine("w", rig.Arbitrator),
		hosts:      []*machine{n.newMachine("a", rig.A), n.newMachine("b", rig.B)},
		desk:       n.newMachine("desk", ""),
		visitors:   map[string]string{},
	}
}

// guide returns the first command that begins with prefix on a page below docs/guides.
func (l *life) guide(page, prefix string) string { return docs.Command(l.t, "guides/"+page, prefix) }

func (l *life) readme(prefix string) string { return docs.Command(l.t, "../README.md", prefix) }

// writeRows is the remote program. It writes numbered rows with curl, and prints each acknowledged number.
// The first row is old, because a stream summarizes only the hours that have ended.
const writeRows = `
for ((n = 1; ; n++)); do
	row="counter n=${n}i $(date -d "$((n == 1 ? 2 : 0)) hours ago" +%s%N)"
	until for host in a b; do
		curl -sSf -m 2 --cacert ca.crt -u "root:$PASSWORD" -d "$row" "https://$host.example.com:6041/write?db=plant" && break
	done; do sleep 0.5; done
	echo "stored $n"
	sleep 0.5
done`

func (l *life) install() {
	a, b := l.hosts[0], l.hosts[1]
	l.arbitrator.service = l.arbitrator.start("exec tarbitrator")
	a.run(l.readme("tnode init --tls"))
	a.startHost()
	a.run("echo $PASSWORD | " + l.readme("tnode password"))
	l.join(b)

	a.run(l.readme("tnode collector add"))
	const config = "/etc/telegraf/telegraf.d/tnode.conf"
	l.desk.write(config, a.run("cat tnode.conf"))
	l.desk.write("/etc/telegraf/telegraf.conf", frequentCollection+printMetrics)
	l.telegraf = l.desk.start("exec " + installed("telegraf/bin/telegraf") + " --config /etc/telegraf/telegraf.conf --config " + config)

	l.desk.write("ca.crt", a.run("cat /etc/tnode/ca.crt"))
	l.program = l.desk.start(writeRows)
	l.introduce(a.fqdn(), a)
	l.introduce(b.fqdn(), a)
}

// join runs the command that tnode invite prints on the first host.
func (l *life) join(m *machine) {
	m.run(l.hosts[0].run(l.guide("operate/scaling.md#add-a-host", "tnode invite")))
	m.startHost()
}

// introduce sets up a client of a new name, with the ca.crt that a host has as soon as it covers the name.
func (l *life) introduce(name string, from *machine) {
	l.visitors[name] = name + ".crt"
	l.await("a client can verify "+name+" with the ca.crt of "+from.name, func() (bool, string) {
		l.desk.write(l.visitors[name], from.run("cat /etc/tnode/ca.crt"))
		out, err := l.desk.try(l.ping(name))
		return err == nil, out
	})
}

func (l *life) ping(name string) string {
	return fmt.Sprintf("curl -sSf -m 5 --cacert %s https://%s:6041/-/ping", l.visitors[name], name)
}

func (l *life) setServiceAddress(lastOctet string) {
	delete(l.visitors, l.address)
	l.address = strings.TrimSuffix(l.rig.ServiceAddress(), "50") + lastOctet
	command := l.guide("operate/service-address.md", "tnode init --service-address")
	for _, m := range l.hosts {
		m.run(strings.Replace(command, "10.0.0.50", l.address, 1))
	}
	for _, m := range l.hosts {
		m.startHost()
		l.awaitStatus(m, `data +sync`)
	}
	l.introduce(l.address, l.hosts[1])
}

func (l *life) rename() {
	a, b := l.hosts[0], l.hosts[1]
	b.name = "b2"
	l.resolve(b.fqdn(), b)
	command := l.guide("operate/maintenance.md#rename-a-host", "tnode init")
	b.run(command)
	b.startHost()
	l.introduce(b.fqdn(), a) // no command has run there yet
	a.run(command)
}

func (l *life) addHost() {
	c := l.newMachine("c", rig.C)
	l.join(c)
	l.hosts = append(l.hosts, c)
	l.introduce(c.fqdn(), l.hosts[1])
	l.hosts[0].sql(l.guide("operate/scaling.md#add-a-host", "BALANCE VGROUP"))
}

func (l *life) removeHost() {
	a, c := l.hosts[0], l.hosts[2]
	a.sql(l.guide("operate/scaling.md#remove-a-host", "DROP DNODE"))
	l.await("the host is no longer listed", func() (bool, string) {
		out := a.sql("SHOW DNODES")
		return !strings.Contains(out, c.fqdn()), out
	})
	c.powerOff()
	l.hosts = l.hosts[:2]
	l.resolve(c.fqdn(), a)
}

func (l *life) addStream() {
	l.hosts[0].sql(docs.Blocks(l.t, "guides/data/rollups.md", "sql")[0])
	l.hasStream = true
}

func (l *life) addCluster() {
	const page = "sites/replication.md"
	asOffice := strings.NewReplacer("b.example.com", "office.example.com")
	l.office = l.newMachine("office", rig.D)
	l.office.run("tnode init --tls office.example.com")
	l.office.startHost()
	l.office.run("echo $PASSWORD | tnode password")

	a := l.hosts[0]
	a.write("b.crt", l.office.run("cat /etc/tnode/ca.crt"))
	a.write("root.txt", rig.Password)
	a.run(asOffice.Replace(l.guide(page, "tnode pipe start")))
}

func (l *life) scrape() {
	blocks := docs.Blocks(l.t, "reference/alarms.md", "yaml")
	i := slices.IndexFunc(blocks, func(block string) bool { return strings.Contains(block, "scrape_configs") })
	l.desk.write("/etc/prometheus/prometheus.yml", "global: {scrape_interval: 2s}\n"+blocks[i])
	l.desk.write("/etc/prometheus/tnode.crt", l.hosts[0].run("cat /etc/tnode/ca.crt"))
	l.desk.start("exec prometheus --config.file /etc/prometheus/prometheus.yml")
	l.scraped = true
}

func (l *life) burnAndRebuild() {
	// Rows that arrive after the last backup burn with the site. So the clients lose their network first, and keep them.
	must(l.t, l.rig.BlockPort(6041))
	printed := l.hosts[0].run(l.readme("tnode backup schedule") + " 2>&1")
	old := l.hosts
	for _, m := range old {
		m.powerOff()
	}
	must(l.t, l.rig.Heal())

	x, y := l.newMachine("x", rig.C), l.newMachine("y", rig.A)
	l.hosts = []*machine{x, y}
	for name, m := range map[string]*machine{"a": x, "b": y, "b2": y, "c": x} {
		l.resolve(name+".example.com", m)
	}

	const page = "repair/restore.md#rebuild-a-lost-site"
	x.write("key", regexp.MustCompile(`AGE-SECRET-KEY\S+`).FindString(printed))
	command := strings.Replace(l.guide(page, "tnode init --from /mnt/nas x"), "--from", "--recovery-key key --from", 1)
	forget := regexp.MustCompile(`tarbitrator forget --force \d+`)
	refusal, _ := x.try(command) // the arbitrator has survived
	if !forget.MatchString(refusal) {
		l.t.Fatalf("got %s, want a command for the arbitrator", refusal)
	}
	l.arbitrator.run(forget.FindString(refusal))

	x.run(command)
	x.startHost()
	y.run(regexp.MustCompile(`tnode join .*`).FindString(x.run(command)))
	y.startHost()
	l.introduce(x.fqdn(), y)
	l.introduce(y.fqdn(), x)

	// The office has no newer rows, so both copies can be merged.
	const rejoin = "sites/replication-operations.md#rejoin-after-a-rebuild"
	merge := l.guide(rejoin, "ALTER DATABASE")
	x.sql(merge)
	x.sql(strings.Replace(merge, "plant", "history", 1))
	for _, m := range []*machine{x, l.office} {
		m.run(l.guide(rejoin, "tnode pipe start"))
	}
}

// check waits until the status is true, every name works for its first client, and no row is missing.
func (l *life) check() {
	l.t.Helper()
	for _, m := range l.hosts {
		l.checkStatus(m)
	}
	for name := range l.visitors { // a client that fails over would hide a name that is refused
		l.awaitOutput(l.desk, l.ping(name)+" && echo verified", "verified")
	}
	l.await("all hosts have the same ca.crt", func() (bool, string) {
		var files []string
		for _, m := range l.hosts {
			files = append(files, m.run("cat /etc/tnode/ca.crt"))
		}
		return len(slices.Compact(files)) == 1, fmt.Sprint(files)
	})

	l.checkRows()
	if l.hasStream {
		l.awaitOutput(l.hosts[0], "tnode sql --format csv -s 'SHOW STREAMS'", `hourly,.*\bready\b`)
		l.awaitOutput(l.hosts[0], "tnode sql --format csv -s 'SELECT MIN(n__min) FROM history.counter'", `(?m)^1$`)
	}
	if l.scraped {
		query := `query=count(up{job="tnode"} == 1 and timestamp(up) > ` + fmt.Sprint(time.Now().Unix()) + ")"
		l.awaitOutput(l.desk, "curl -s localhost:9090/api/v1/query --data-urlencode '"+query+"'", `,"2"]`)
	}
}

// checkStatus waits until a host lists exactly the present machines, allows each one to fail, and has no alarm.
func (l *life) checkStatus(m *machine) {
	l.t.Helper()
	want := []string{l.arbitrator.fqdn()}
	for _, host := range l.hosts {
		want = append(want, host.fqdn())
	}
	slices.Sort(want)
	healthy := regexp.MustCompile(fmt.Sprintf(`(?s)data +sync.*may fail +any one of (dnode \d, ){%d}arbitrator`, len(l.hosts)))

	l.await("the status on "+m.name+" is healthy", func() (bool, string) {
		status, err := m.try("tnode status")
		listed := regexp.MustCompile(`\w+\.example\.com`).FindAllString(m.sql("SHOW DNODES"), -1)
		slices.Sort(listed)
		alarms := strings.Count(m.sql("SHOW ALARMS"), "\n") - 1
		return err == nil && healthy.MatchString(status) && slices.Equal(listed, want) && alarms == 0, fmt.Sprint(status, listed)
	})
}

// checkRows waits until both clients have produced new rows, and each cluster has all that they have produced.
func (l *life) checkRows() {
	l.t.Helper()
	stored := func() int { return strings.Count(l.program.Output(), "stored ") }
	rows, metrics := stored(), len(printedMetrics(l.t, l.telegraf))
	l.await("both clients write", func() (bool, string) {
		return stored() > rows+1 && len(printedMetrics(l.t, l.telegraf)) > metrics, l.program.Output()
	})

	rows = stored()
	var times []string
	for _, m := range printedMetrics(l.t, l.telegraf) {
		if m.Name == "mem" {
			times = append(times, m.Timestamp)
		}
	}
	for _, m := range []*machine{l.hosts[0], l.office} {
		if m == nil {
			continue
		}
		for query, want := range map[string]int{
			fmt.Sprint("SELECT COUNT(*) FROM plant.counter WHERE n <= ", rows):        rows,
			"SELECT COUNT(*) FROM plant.mem WHERE _ts <= '" + slices.Max(times) + "'": len(times),
		} {
			l.awaitOutput(m, fmt.Sprintf("tnode sql --format csv -s %q", query), fmt.Sprintf(`(?m)^%d$`, want))
		}
	}
}

func (l *life) awaitStatus(m *machine, pattern string) { l.awaitOutput(m, "tnode status", pattern) }
