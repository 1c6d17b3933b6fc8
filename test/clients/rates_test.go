package clients

import (
	"bufio"
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file runs the generated files at the rate of a large site, and counts every value.

var ceilings = flag.Bool("ceilings", false, "measure the rate of each sender while a host is frozen")

// A feed passes values to a collector. Each value becomes one row of its table.
type feed struct {
	site
	agent *programs.Process
	table string
	send  func(n int) // passes the value with this number
	flush func()
	sent  int
}

// sensorCount is the number of series of a feed. Each gets a value every 10 ms of its own time.
const sensorCount = 500

// startSensors runs Telegraf with s.file, and with an input for sensors in place of the machine's own metrics.
func (s site) startSensors(fields int) *feed {
	config := regexp.MustCompile(`(?m)^\[\[inputs\.(cpu|mem|system)]]\n`).ReplaceAllString(readText(s.T, s.file), "")
	must(s.T, os.WriteFile(s.file, []byte(config), 0o600))
	address := programs.LocalAddr(programs.FreePort(s.T))
	agent := s.telegraf(s.file, tempConfig(s.T, "[[inputs.socket_listener]]\nservice_address = 'tcp://"+address+"'\n")).Start()

	out := bufio.NewWriter(dialWhenListening(s.T, address))
	start, random := time.Now().Add(-time.Hour).Truncate(time.Second).UnixNano(), rand.New(rand.NewPCG(seeds.For(s.T), 0))
	return &feed{site: s, agent: agent, table: "plant.opcua", flush: func() { must(s.T, out.Flush()) }, send: func(n int) {
		fmt.Fprintf(out, "opcua,id=s%d value=%.3f", n%sensorCount, 100*random.Float64())
		for i := 1; i < fields; i++ {
			fmt.Fprintf(out, ",register%d=%di", i, random.IntN(1000))
		}
		fmt.Fprintf(out, " %d\n", start+int64(n/sensorCount)*1e7)
	}}
}

// startPumps runs a broker with the example's queue, and Telegraf with a new file for it. The publisher
// is written out, because mosquitto_pub is too slow.
func (s site) startPumps() *feed {
	broker := s.command(installed("mosquitto/env/sbin/mosquitto"))
	host, port, _ := strings.Cut(broker.HTTP, ":")
	config := fmt.Sprintf("include_dir %s\nlistener %s %s\nallow_anonymous true\n", example("mosquitto"), port, host)
	broker.Args = []string{"-c", tempConfig(s.T, config+"log_type subscribe\n")}
	conn := dialWhenListening(s.T, broker.Start().HTTP)
	s.install("pumps", pumpFlags(broker)...)
	agent := s.telegraf(s.file).Start()
	awaitOutput(s.T, broker, "plant/#")

	stop := loop.Go(s.T.Context(), func(context.Context) { _, _ = io.Copy(io.Discard, conn) }) // the acknowledgements
	s.T.Cleanup(func() {
		conn.Close()
		stop()
	})
	out := bufio.NewWriter(conn)
	fmt.Fprint(out, "\x10\x0f\x00\x04MQTT\x04\x02\x00\x00\x00\x03pub") // CONNECT
	start := time.Now().Add(-time.Hour).UnixMilli()
	return &feed{site: s, agent: agent, table: "plant.pumps", flush: func() { must(s.T, out.Flush()) }, send: func(n int) {
		packet := binary.BigEndian.AppendUint16([]byte("\x00\x0bplant/pumps"), uint16(n%65535+1))
		packet = fmt.Appendf(packet, `{"time":%d,"pump":%d,"flow":1.5}`, start+int64(n/sensorCount)*10, n%sensorCount)
		fmt.Fprintf(out, "\x32%c%s", len(packet), packet) // PUBLISH with QoS 1
	}}
}

func dialWhenListening(t testing.TB, address string) (conn net.Conn) {
	programs.AwaitAfter(t, maxClientDelay, address+" listens", func() (bool, string) {
		var err error
		conn, err = net.Dial("tcp", address)
		return err == nil, fmt.Sprint(err)
	})
	t.Cleanup(func() { conn.Close() })
	return conn
}

// run sends rate values in each second of a duration.
func (f *feed) run(rate int, duration time.Duration) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for range duration / time.Second {
		for range rate {
			f.send(f.sent)
			f.sent++
		}
		f.flush()
		<-tick.C
	}
}

// awaitAll waits until every value is stored, for as long as their number grows.
func (f *feed) awaitAll() {
	f.T.Helper()
	count := f.rowCount(f.table)
	for stored := count(); stored != f.sent; stored = count() {
		programs.AwaitAfter(f.T, maxClientDelay, "more values arrive", func() (bool, string) {
			return count() > stored, fmt.Sprintf("%d of %d values", stored, f.sent)
		})
	}
}

// warmUp creates the tables while both hosts are healthy.
func (f *feed) warmUp() *feed {
	f.run(sensorCount, time.Second)
	f.awaitAll()
	f.AwaitHealthy()
	return f
}

// hostFaults are the ways in which a host can be dead.
var hostFaults = map[string]func(r *rig.Rig, host string) error{
	"frozen":    (*rig.Rig).Freeze,
	"killed":    (*rig.Rig).Kill,
	"unplugged": (*rig.Rig).Cut,
	"answering 503": func(r *rig.Rig, host string) error {
		for _, other := range rig.AllMachines {
			if other == host {
				continue
			}
			if err := r.CutLink(host, other); err != nil {
				return err
			}
		}
		return nil
	},
}

// failMaster injects a fault into the master of plant. Afterwards s.Client uses only the other host.
func (s site) failMaster(fault string) {
	hosts, master := []string{rig.A, rig.B}, s.Master("plant")
	must(s.T, hostFaults[fault](s.rig, hosts[master]))
	survivor, err := s.rig.Client(hosts[1-master])
	must(s.T, err)
	s.T.Cleanup(survivor.Close)
	s.Client = survivor
}

// checkKeepsUp sends more values than Telegraf can buffer, while the master is dead.
func (f *feed) checkKeepsUp(fault string, rate int) {
	f.warmUp().failMaster(fault)
	f.run(rate, 100*time.Second)

	// Even if every batch picks the dead host first, more than half of the values have arrived.
	if stored := f.rowCount(f.table)(); stored < f.sent/2 {
		f.T.Errorf("only %d of %d values have arrived", stored, f.sent)
	}
	f.awaitAll()
}

// TestSiteRate does not run beside the other tests, because it needs the processor.
func TestSiteRate(t *testing.T) {
	run := func(name string, test func(site)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(startSite(t))
		})
	}

	for fault := range hostFaults {
		run("Telegraf with master "+fault, func(s site) {
			s.install("line2")
			s.startSensors(1).checkKeepsUp(fault, 4000)
		})
	}
	run("MQTT with master frozen", func(s site) { s.startPumps().checkKeepsUp("frozen", 3000) })
	run("Prometheus with master frozen", func(s site) { s.scrapeWithFrozenMaster(4000, time.Minute) })
	run("200 fields with master frozen", func(s site) {
		s.install("line2")
		s.startSensors(200).checkKeepsUp("frozen", 40)
	})

	run("full outage", func(s site) {
		s.install("line2")
		f := s.startSensors(1).warmUp()
		f.duringOutage(func() { f.run(4000, time.Minute) })
		f.run(4000, 10*time.Second)
		f.awaitAll()
	})
	run("slow link", func(s site) {
		s.install("line2")
		f := s.startSensors(1).warmUp()
		must(s.T, s.rig.LimitClientBandwidth(256))
		f.duringOutage(func() { f.run(500, 40*time.Second) })
		f.run(500, 10*time.Second)
		f.awaitAll()
	})
	run("refused login", func(s site) {
		s.install("line2")
		f := s.startSensors(1).warmUp()
		for _, statements := range [][2]string{
			{"ALTER USER line2 ENABLE 0", "ALTER USER line2 ENABLE 1"},
			{"REVOKE INSERT ON plant.* FROM line2", "GRANT INSERT ON plant.* TO line2"},
			{"DROP DATABASE plant", "UNDROP DATABASE plant"},
		} {
			programs.Query(s.T, s.Client, statements[0])
			f.run(1000, 8*time.Second)
			programs.Query(s.T, s.Client, statements[1])
			f.awaitAll()
		}
	})
	run("long tags", func(s site) {
		s.install("line2")
		config := strings.ReplaceAll(readText(s.T, s.file), `flush_interval = "1s"`, `flush_interval = "5s"`) // fills a batch
		config += "[global_tags]\n"
		for i := range 18 {
			config += fmt.Sprintf("label%d = '%s'\n", i, strings.Repeat("x", 200))
		}
		must(s.T, os.WriteFile(s.file, []byte(config), 0o600))
		f := s.startSensors(1)
		f.run(10_000, time.Second)
		f.awaitAll()
	})
	run("full buffer", site.checkFullBuffer)
	run("renewal", site.checkRenewal)
}

// duringOutage freezes both hosts while do runs.
func (s site) duringOutage(do func()) {
	must(s.T, s.rig.Freeze(rig.A))
	must(s.T, s.rig.Freeze(rig.B))
	do()
	must(s.T, s.rig.Thaw(rig.A))
	must(s.T, s.rig.Thaw(rig.B))
}

// checkFullBuffer checks that dropped values raise an alarm, and that a collector with room in its buffer sends nothing of its own.
func (s site) checkFullBuffer() {
	s.install("line2")
	must(s.T, os.WriteFile(s.file, []byte(strings.Replace(readText(s.T, s.file), "= 250000", "= 15000", 1)), 0o600))
	f := s.startSensors(1).warmUp()
	f.run(1000, 5*time.Second)
	f.awaitAll()
	if alarms := programs.ActiveAlarms(s.T, s.Client); strings.Contains(alarms, "COLLECTOR") {
		s.T.Errorf("before the outage: %s", alarms)
	}

	f.duringOutage(func() { f.run(1000, 25*time.Second) })
	s.awaitText("SHOW ALARMS", "COLLECTOR_BUFFER_FULL")
	s.awaitText("SHOW ALARMS", "the collector has dropped at least")
	if tables := programs.Query(s.T, s.Client, "SHOW plant.STABLES"); len(tables.Data) != 1 {
		s.T.Errorf("the reports are stored as rows: %v", tables.Data)
	}
}

// checkRenewal takes a collector with the file of release 0.7.0 through the steps that tnode doctor names.
func (s site) checkRenewal() {
	ca := s.createCertificates()
	s.restartWithTLS(ca)
	s.install("line2")
	token := regexp.MustCompile(`line2:\w+`).FindString(readText(s.T, s.file))
	local := strings.NewReplacer("line2:PASSWORD", token, "a.example.com", s.rig.Address(rig.A), "b.example.com", s.rig.Address(rig.B),
		"/etc/telegraf/telegraf.d/tnode.conf", s.file, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", readText(s.T, ca))
	must(s.T, os.WriteFile(s.file, []byte(local.Replace(readText(s.T, "../../cli/collector/testdata/0.7.0-telegraf.conf"))), 0o600))

	isNamed := func(problem string) bool {
		_, out := programs.Run(s.T, "", "tnode", "doctor", "--json", "-c", s.rig.ConfigFile(rig.A))
		return strings.Contains(out, "collector line2 at "+s.rig.ClientAddress()+problem)
	}
	f := s.startSensors(1).warmUp()
	if isNamed(" would lose values") || !isNamed(" runs Telegraf") { // such a file does not say for which release it was made
		s.T.Error("the doctor must name only the release of a collector that its file sustains")
	}
	f.run(1000, 15*time.Second)
	f.awaitAll()
	if !isNamed(" would lose values") {
		s.T.Error("the doctor does not name the collector")
	}

	if code, out := programs.Run(s.T, "", "tnode", "collector", "renew", "-c", s.rig.ConfigFile(rig.A), s.file); code != 0 {
		s.T.Fatal(out)
	}
	f.agent.Stop()
	renewed := s.startSensors(1)
	renewed.sent = f.sent
	renewed.run(1000, 70*time.Second)
	renewed.awaitAll()
	if isNamed("") {
		s.T.Error("the doctor still names the collector")
	}
}

// scrapeWithFrozenMaster lets Prometheus scrape rate series each second. It checks that the pair has as many samples
// as Prometheus, and returns how many of them had arrived at the end of the duration.
func (s site) scrapeWithFrozenMaster(rate int, duration time.Duration) (arrived int) {
	var scrapes atomic.Int64
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		n := scrapes.Add(1)
		for i := range rate {
			fmt.Fprintf(w, "sensor{id=\"%d\"} %d\n", i, n)
		}
	}))
	s.T.Cleanup(target.Close)
	s.install("scraper", "--for", "prometheus")
	programs.Query(s.T, s.Client, "CREATE USER prometheus PASS 'change-me'")
	programs.Query(s.T, s.Client, "GRANT READ ON plant.* TO prometheus")
	config := strings.NewReplacer("localhost:9100", target.Listener.Addr().String(), "15s", "1s").Replace(readText(s.T, s.file))
	server := s.command(installed("prometheus/bin/prometheus"))
	server.Args = []string{
		"--config.file=" + tempConfig(s.T, config), "--storage.tsdb.path=" + server.Dir + "/data", "--web.listen-address=" + server.HTTP,
	}
	server.Start()
	count := s.rowCount("plant.metrics")
	s.awaitProgress("at the start", count)
	s.AwaitHealthy()

	before, last := count(), scrapes.Load()+int64(duration/time.Second)
	s.failMaster("frozen")
	programs.AwaitAfter(s.T, 2*duration, "Prometheus scrapes", func() (bool, string) { return scrapes.Load() > last, "" })
	arrived = count() - before

	samples := url.Values{"query": {"sum(count_over_time(sensor[1h]))"}, "time": {strconv.FormatInt(time.Now().Unix()-2, 10)}}
	programs.AwaitAfter(s.T, maxClientDelay, "every sample is stored", func() (bool, string) {
		want := s.promData("http://"+server.HTTP, "query", samples) // a scrape in progress may still add to it
		got := s.promData(s.url(s.Client.EndPoint())+"/prometheus/plant", "query", samples)
		return got == want, fmt.Sprintf("got %s, want %s", got, want)
	})
	return arrived
}

// TestCeilings prints the figures of docs/benchmarks/collectors.md.
func TestCeilings(t *testing.T) {
	if !*ceilings {
		t.Skip("make bench runs it")
	}
	const duration = 2 * time.Minute
	measure := func(name string, offered int, arrived func(s site, rate int) int) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			t.Logf("| %s | %d | %.0f |", name, offered, float64(arrived(startSite(t), offered))/duration.Seconds())
		})
	}
	overload := func(f *feed, rate int) int {
		f.warmUp().failMaster("frozen")
		f.run(rate, duration)
		return f.rowCount(f.table)() - sensorCount
	}
	telegraf := func(fields int, flags ...string) func(site, int) int {
		return func(s site, rate int) int {
			s.install("line2", flags...)
			return overload(s.startSensors(fields), rate)
		}
	}

	measure("Telegraf", 8000, telegraf(1))
	measure("Telegraf with 16 fields", 800, telegraf(16))
	measure("Telegraf with --rate 20000", 30_000, telegraf(1, "--rate", "20000"))
	measure("MQTT", 6000, func(s site, rate int) int { return overload(s.startPumps(), rate) })
	measure("Prometheus", 20_000, func(s site, rate int) int { return s.scrapeWithFrozenMaster(rate, duration) })
}
