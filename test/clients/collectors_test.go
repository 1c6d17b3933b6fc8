package clients

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file runs the configurations that tnode collector add prints, through the procedures of
// docs/guides/data/collectors.md.

// addCollector runs tnode collector add on the host with the given configuration, and returns its output.
func addCollector(t testing.TB, hostConfig, name string, flags ...string) string {
	t.Helper()
	cmd := exec.Command(programs.Path("tnode"), append([]string{"collector", "add", name, "-c", hostConfig, "--database", "plant"}, flags...)...)
	cmd.Stderr = t.Output()
	config, err := cmd.Output()
	must(t, err)
	return string(config)
}

// collectorConfig returns the configuration of a new collector for database, with the addresses in p.Hosts.
func (p pair) collectorConfig(database string, flags ...string) string {
	p.T.Helper()
	file := filepath.Join(p.T.TempDir(), "tnode.conf") // the configuration refers to this copy for the CA
	args := []string{"collector", "add", "to_" + database, "-d", database, "-h", p.Hosts[0].HTTP,
		"--password-file", tempConfig(p.T, p.password)}
	if p.ca != "" {
		args = append(args, "--ca", p.ca, "--path", file)
	}
	cmd := exec.Command(programs.Path("tnode"), append(args, flags...)...)
	cmd.Stderr = p.T.Output()
	config, err := cmd.Output()
	must(p.T, err)
	must(p.T, os.WriteFile(file, config, 0o600))

	host := -1
	return regexp.MustCompile(`https?://[^/"]+`).ReplaceAllStringFunc(string(config), func(string) string {
		host++
		return p.url(p.Hosts[host%len(p.Hosts)].HTTP)
	})
}

// withOutput1 replaces the outputs in a configuration of Telegraf with a plain one for InfluxDB 1, as root.
func (p pair) withOutput1(config, database string) string {
	inputs, _, _ := strings.Cut(config, "[[outputs.")
	return inputs + fmt.Sprintf("[[outputs.influxdb]]\nurls = [%q, %q]\ntimeout = '2s'\ntls_ca = %q\nusername = 'root'\npassword = %q\ndatabase = %q\n",
		p.url(p.Hosts[0].HTTP), p.url(p.Hosts[1].HTTP), p.ca, p.password, database)
}

// pumpFlags returns the flags of tnode collector add for the messages of feedReadings.
func pumpFlags(broker *programs.Process) []string {
	return strings.Fields("--for mqtt --topic plant/# --measurement pumps --tags pump --time-key time --broker mqtt://" + broker.HTTP)
}

// A site is a pair in network namespaces, which starts without TLS.
type site struct {
	pair
	rig  *rig.Rig
	file string // the collector's configuration
}

func startSite(t testing.TB) site {
	if _, inside := rig.Inside(); !inside {
		prereq.Missing(t, "network namespaces need root")
	}
	r, p := startRig(t, mode{})
	return site{p, r, filepath.Join(t.TempDir(), "tnode.conf")}
}

// install replaces the collector's configuration with one for a new account.
func (s site) install(account string, flags ...string) {
	config := addCollector(s.T, s.rig.ConfigFile(rig.A), account, append(flags, "--path", s.file)...)
	must(s.T, os.WriteFile(s.file, []byte(config), 0o600))
}

// createCertificates configures TLS on both hosts, and returns the file of the CA.
func (s site) createCertificates() (ca string) {
	key := filepath.Join(s.T.TempDir(), "ca.key")
	for _, host := range []string{rig.A, rig.B} {
		if code, out := programs.Run(s.T, "", "tnode", "init", "--tls", "-c", s.rig.ConfigFile(host), "--ca-key", key); code != 0 {
			s.T.Fatal(out)
		}
	}
	return filepath.Join(filepath.Dir(s.rig.ConfigFile(rig.A)), "ca.crt")
}

// restartWithTLS restarts one host after the other.
func (s site) restartWithTLS(ca string) {
	config := client.DefaultConfig()
	config.Password = rig.Password
	var err error
	config.TLS, err = client.TLS(ca, "", "")
	must(s.T, err)
	s.Client = programs.DialWith(s.T, config, s.Hosts...)
	for _, host := range []string{rig.A, rig.B} {
		_, err := s.rig.Terminate(host)
		must(s.T, err)
		must(s.T, s.rig.Start(host))
		programs.Await(s.T, "the restarted host is in sync", func() bool {
			status, err := s.Client.Status(s.T.Context(), s.rig.EndPoint(host))
			return err == nil && status.Mode == "sync"
		})
	}
	s.AwaitHealthy()
}

// cutMaster fails the master without closing its connections.
func (s site) cutMaster() {
	master := []string{rig.A, rig.B}[s.Master("plant")]
	must(s.T, s.rig.Cut(master))
	must(s.T, s.rig.Kill(master))
}

// awaitText waits until the result of a statement contains text.
func (p pair) awaitText(statement, text string) {
	p.T.Helper()
	programs.AwaitAfter(p.T, maxClientDelay, statement+" shows "+text, func() (bool, string) {
		rows, err := p.Client.Query(p.T.Context(), statement)
		if err != nil {
			return false, err.Error()
		}
		seen := fmt.Sprint(rows.Data)
		return strings.Contains(seen, text), seen
	})
}

// publish sends each line of messages, and waits until the broker has them.
func (p pair) publish(broker *programs.Process, messages string) {
	input, err := os.Open(tempConfig(p.T, messages))
	must(p.T, err)
	defer input.Close()
	device := p.publisher(broker)
	device.Stdin = input
	device.Start().Wait(maxClientDelay)
}

// Every valid message arrives despite a bad device, a new password, the switch to TLS and a power cut.
func TestMQTTLosesNothing(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	broker, progress := s.startBroker(), s.rowCount("plant.pumps")
	s.install("first", pumpFlags(broker)...)
	agent := s.telegraf(s.file).Start()
	replace := func(old, account string) {
		s.install(account, pumpFlags(broker)...)
		agent.Stop()
		agent.Start()
		s.awaitText("SHOW SENDERS", account)
		programs.Query(t, s.Client, "DROP USER `"+old+"`")
		s.awaitProgress("as "+account, progress)
	}
	stop := feedReadings(t, s.publisher(broker))
	s.awaitProgress("at the start", progress)

	// Each kind alone would fill the broker's window of 5,000 messages if it were not acknowledged.
	now := time.Now().UnixMilli()
	for _, bad := range []string{
		`{"time": 5000, "pump": 9, "flow": 1.5}`,
		fmt.Sprintf(`{"time": %d, "pump": 9, "": 1}`, now),
		fmt.Sprintf(`{"time": %d, "pump": 9, "flow\\": "a"}`, now),
		`{"time": `,
	} {
		s.publish(broker, strings.Repeat(bad+"\n", 5100))
	}
	s.awaitProgress("beside a bad device", progress)
	s.awaitText("SHOW ALARMS", "SAMPLES_DISCARDED")

	replace("first", "rotated")

	// The operator forgets Telegraf at first, so it sends plain HTTP to the TLS port.
	s.restartWithTLS(s.createCertificates())
	s.awaitProgress("in retrying", func() int { return agent.CountLog("503 Service Unavailable") })
	replace("rotated", "encrypted")

	s.cutMaster()
	s.awaitProgress("after the power cut", progress)
	s.awaitReadings("plant", stop())

	s.publish(broker, fmt.Sprintf(`{"time": %d, "pump": 8, "running": true, "mode": "auto"}`+"\n", now))
	s.awaitText("SELECT running, `mode` FROM plant.pumps WHERE pump = '8'", "true auto")
}

// Numbers and words share a subscription. Empty messages must not fill the broker's window.
func TestMQTTBareValues(t *testing.T) {
	t.Parallel()
	p := installPair(t)
	broker := p.startBroker()
	p.telegraf(tempConfig(t, p.collectorConfig("plant", "--for", "mqtt", "--format", "value", "--broker", "mqtt://"+broker.HTTP))).Start()
	p.publish(broker, strings.Repeat(" \n", 5100)+"12\nON\n -1.5e3 \nnot running\n.5\nNaN\n3 bar\n")
	p.awaitText("SELECT `value` FROM plant.mqtt WHERE topic = 'plant/pumps' AND `value` IS NOT NULL ORDER BY _ts", "[[12] [-1500] [0.5]]")
	p.awaitText("SELECT text FROM plant.mqtt WHERE text IS NOT NULL ORDER BY _ts", "[[ON] [not running] [NaN] [3 bar]]")
}

// In the same events, Prometheus loses only the scrapes that coincide with its own reloads.
func TestPrometheusLosesOnlyAtReload(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	var scrapes atomic.Int64
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "scrape_number %d\nbad{label=%q} 1\n", scrapes.Add(1), strings.Repeat("x", 70_000))
	}))
	t.Cleanup(target.Close)
	install := func(account string) {
		s.install(account, "--for", "prometheus")
		local := strings.NewReplacer("localhost:9100", target.Listener.Addr().String(), "15s", "1s")
		must(t, os.WriteFile(s.file, []byte(local.Replace(readText(t, s.file))), 0o600))
	}
	install("initial")
	server := s.command(installed("prometheus/bin/prometheus"))
	server.Args = []string{"--config.file=" + s.file, "--storage.tsdb.path=" + server.Dir + "/data", "--web.listen-address=" + server.HTTP}
	server.Start()
	progress := s.rowCount("plant.metrics")
	s.awaitProgress("beside a bad device", progress)
	s.awaitText("SHOW ALARMS", "SAMPLES_DISCARDED")

	duringReload := map[int64]bool{}
	reload := func(account string) {
		install(account)
		const loaded = "Completed loading of configuration file"
		first, loads := scrapes.Load(), server.CountLog(loaded)
		must(t, server.Cmd.Process.Signal(syscall.SIGHUP))
		programs.Await(t, "Prometheus has reloaded", func() bool { return server.CountLog(loaded) > loads })
		for n := first; n <= scrapes.Load()+1; n++ { // the next scrape may already have its timestamp
			duringReload[n] = true
		}
	}
	reload("rotated")
	s.awaitText("SHOW SENDERS", "rotated")
	programs.Query(t, s.Client, "DROP USER initial")
	s.awaitProgress("with the new password", progress)

	ca := s.createCertificates()
	reload("encrypted")
	awaitOutput(t, server, "server gave HTTP response to HTTPS client")
	s.restartWithTLS(ca)
	programs.Query(t, s.Client, "DROP USER rotated")
	s.awaitProgress("with TLS", progress)

	s.cutMaster()
	s.awaitProgress("in scraping", func() int { return int(scrapes.Load()) })
	s.awaitProgress("after the power cut", progress)
	s.awaitScrapes(server, ca, duringReload)
}

// awaitScrapes waits until the pair has each value of scrape_number that Prometheus has, except the exempt ones.
func (s site) awaitScrapes(server *programs.Process, ca string, exempt map[int64]bool) {
	missing := scrapeNumbers(s.T, "http://"+server.HTTP, ca)
	total := len(missing)
	programs.AwaitAfter(s.T, maxClientDelay, "the scrapes are stored", func() (bool, string) {
		stored := scrapeNumbers(s.T, "https://"+s.Client.EndPoint()+"/prometheus/plant", ca)
		missing = slices.DeleteFunc(missing, func(n int64) bool { return slices.Contains(stored, n) })
		return !slices.ContainsFunc(missing, func(n int64) bool { return !exempt[n] }), fmt.Sprint("missing: ", missing, "; exempt: ", exempt)
	})
	s.T.Logf("two reloads dropped %d of %d scrapes", len(missing), total)
}

// scrapeNumbers returns the values of scrape_number from the PromQL API at base.
func scrapeNumbers(t testing.TB, base, ca string) (values []int64) {
	trusted, err := client.TLS(ca, "", "")
	must(t, err)
	request, err := http.NewRequest(http.MethodGet, base+"/api/v1/query?query=scrape_number[1h]", nil)
	must(t, err)
	request.SetBasicAuth("root", rig.Password)
	response, err := (&http.Transport{TLSClientConfig: trusted, DisableKeepAlives: true}).RoundTrip(request)
	must(t, err)
	defer response.Body.Close()
	var answer struct {
		Data struct {
			Result []struct{ Values [][2]json.Number }
		}
	}
	must(t, json.NewDecoder(response.Body).Decode(&answer))
	if len(answer.Data.Result) != 1 {
		t.Fatalf("%s: got %v, want one series", base, answer)
	}
	for _, sample := range answer.Data.Result[0].Values {
		n, err := sample[1].Int64()
		must(t, err)
		values = append(values, n)
	}
	return values
}

// The printed file uses TLS without any other file.
func TestTelegrafWithTLS(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	ca := s.createCertificates()
	s.restartWithTLS(ca)
	s.install("line2")
	s.telegraf(s.file).Start()
	s.awaitProgress("with the printed file", s.rowCount("plant.mem"))

	code, out := programs.Run(t, "", "tnode", "collector", "add", "line3", "-d", "plant", "-c", s.rig.ConfigFile(rig.A), "--tls")
	if code == 0 || !strings.Contains(out, "could not verify") {
		t.Errorf("with the system's CAs: got exit code %d, want an error: %s", code, out)
	}
}

// TestTelegrafFailsOver runs the command of the example unit on both hosts, and kills the active one.
func TestTelegrafFailsOver(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		prereq.Missing(t, "setpriv needs root")
	}
	p := installPair(t)
	broker, progress := p.startBroker(), p.rowCount("plant.pumps")
	file := filepath.Join(t.TempDir(), "tnode.conf")
	must(t, os.WriteFile(file, []byte(addCollector(t, p.Hosts[0].Conf, "pumps", append(pumpFlags(broker), "--path", file)...)), 0o600))
	start := func(host *programs.Process) *programs.Process {
		local := strings.NewReplacer("\\\n", "", "lease run", "lease run -c "+host.Conf, "id=telegraf", "id=root",
			"/usr/bin/telegraf", installed("telegraf/bin/telegraf"), "/etc/telegraf/telegraf.d", filepath.Dir(file),
			"/etc/telegraf/telegraf.conf", tempConfig(t, frequentCollection))
		_, command, _ := strings.Cut(local.Replace(readText(t, example("telegraf/telegraf.service"))), "ExecStart=/usr/bin/tnode")
		command, _, _ = strings.Cut(command, "\n")
		return p.command(programs.Path("tnode"), strings.Fields(command)...).Start()
	}
	active := start(p.Hosts[0])
	stop := feedReadings(t, p.publisher(broker))
	standby := start(p.Hosts[1])
	p.awaitProgress("at the start", progress)
	p.AwaitHealthy()
	active.StopWith(syscall.SIGKILL)
	p.Hosts[0].StopWith(syscall.SIGKILL)
	standby.AwaitLog("lease acquired")
	p.awaitProgress("on the other host", progress)
	p.awaitReadings("plant", stop())
}
