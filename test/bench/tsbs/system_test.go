package tsbs

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/resultset"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const pairName, victoriaName, influxName = "pair", "VictoriaMetrics", "InfluxDB"

const baselineName, prometheusName = "baseline", "Prometheus"

// A system is a running pair or peer. It stops when its test ends.
type system struct {
	t                        *testing.T
	name, address, writePath string
	hosts                    []*programs.Process
	appendRows               func(d *dataset, b []byte, from, to int) []byte
	sql                      *client.Client    // nil unless it is a pair
	pair                     *programs.Cluster // likewise
}

// startPair starts a pair with an empty database. Requests go to the master of the first vgroup.
func startPair(t *testing.T, vgroups int) *system {
	return startPairFrom(t, pairName, programs.Path(""), fmt.Sprint("VGROUPS ", vgroups))
}

// startPairFrom is like startPair, with the tnode in binDir, options for the database and
// configuration lines for the hosts.
func startPairFrom(t *testing.T, name, binDir, options string, hostConfig ...string) *system {
	t.Setenv("TZ", "UTC") // for INTERVAL(1d)
	pair := programs.NewCluster(t, 2, hostConfig...)
	for _, h := range pair.Hosts {
		h.BinDir = binDir
	}
	pair.Start()
	programs.Query(t, pair.Client, "CREATE DATABASE d REPLICA 2 KEEP 36500 "+options)
	pair.AwaitHealthy()

	s := &system{t: t, name: name, writePath: sqlPath, hosts: pair.Hosts, appendRows: (*dataset).appendInsert, pair: pair}
	s.connectToMaster()
	return s
}

// master returns the host of a pair that is now master of the first vgroup.
func (s *system) master() *programs.Process { return s.hosts[s.pair.Master("d")] }

// connectToMaster directs all further requests to that host. The other one would have to fetch the rows from it.
func (s *system) connectToMaster() {
	master, config := s.master(), client.DefaultConfig()
	config.Database, config.Timeout = "d", requestTimeout
	s.address, s.sql = master.HTTP, programs.DialWith(s.t, config, master)
}

// startPairs starts a pair, and another one of the build in -baseline, if any.
func startPairs(t *testing.T, vgroups int) []*system {
	return startPairsWith(t, fmt.Sprint("VGROUPS ", vgroups))
}

// startPairsWith is like startPairs, with any options for the database.
func startPairsWith(t *testing.T, options string) []*system {
	pairs := []*system{startPairFrom(t, pairName, programs.Path(""), options)}
	if *baseline != "" {
		pairs = append(pairs, startPairFrom(t, baselineName, *baseline, options))
	}
	return pairs
}

// startSystems starts a pair and the system that the flags compare it with.
func startSystems(t *testing.T, vgroups int) []*system {
	return append(startPairs(t, vgroups), startVictoria(t)...)
}

// startVictoria starts VictoriaMetrics, unless it is left out.
func startVictoria(t *testing.T) []*system {
	return startPeer(t, victoriaName, *victoria, func(data, address string) []string {
		return []string{"-storageDataPath", data, "-httpListenAddr", address, "-retentionPeriod", "50y"}
	})
}

// startPrometheus starts Prometheus, unless it is left out. It accepts only remote write.
func startPrometheus(t *testing.T) []*system {
	return startPeer(t, prometheusName, "prometheus", func(data, address string) []string {
		return []string{
			"--config.file", os.DevNull, "--storage.tsdb.path", data, "--web.listen-address", address,
			"--web.enable-remote-write-receiver", "--storage.tsdb.retention.time", "10y",
		}
	})
}

// startPeer returns one system, or none if the program is missing.
func startPeer(t *testing.T, name, program string, args func(data, address string) []string) []*system {
	if program == "" {
		return nil
	}
	path, err := exec.LookPath(program)
	if err != nil {
		t.Logf("%s is left out: %v", name, err)
		return nil
	}
	p := programs.NewExternal(t, path)
	p.Args = args(filepath.Join(p.Dir, "data"), p.HTTP)
	s := &system{t, name, p.HTTP, "/write?precision=ms", []*programs.Process{p.Start()}, (*dataset).appendLines, nil, nil}
	s.awaitReady()
	return []*system{s}
}

func (s *system) awaitReady() {
	if s.pair != nil {
		s.pair.AwaitHealthy()
		return
	}
	programs.Await(s.t, s.name+" serves", func() bool { _, err := s.fetch("/-/ready"); return err == nil })
}

// startInflux starts InfluxDB 1 with its defaults, with which it syncs each write.
func startInflux(t *testing.T) *system {
	p := programs.NewExternal(t, *influx)
	p.Args = []string{"-config", os.DevNull}
	for key, value := range map[string]string{
		"META_DIR": p.Dir + "/meta", "DATA_DIR": p.Dir + "/data", "DATA_WAL_DIR": p.Dir + "/wal", "REPORTING_DISABLED": "true",
		"BIND_ADDRESS": programs.LocalAddr(programs.FreePort(t)), "HTTP_BIND_ADDRESS": p.HTTP, "HTTP_LOG_ENABLED": "false",
	} {
		t.Setenv("INFLUXDB_"+key, value)
	}
	s := &system{t, influxName, p.HTTP, linesPath, []*programs.Process{p.Start()}, (*dataset).appendLines, nil, nil}
	programs.Await(t, "InfluxDB serves", func() bool { _, err := s.fetch("/query?q=CREATE+DATABASE+d"); return err == nil })
	return s
}

func (s *system) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%s: %v", s.name, err)
	}
}

func (s *system) fetch(path string) ([]byte, error) {
	c := conn{address: s.address}
	defer c.close()
	_, err := c.post(path, nil)
	return c.body.Bytes(), err
}

// trigger sends a POST with an empty body.
func (s *system) trigger(path string) {
	c := conn{address: s.address}
	defer c.close()
	_, err := c.post(path, []byte{})
	s.must(err)
}

// requests encodes the rows [from, to) in batches. Callers do this before they start a clock.
func (s *system) requests(d *dataset, from, to, batchRows int) (bodies [][]byte) {
	var b []byte
	for ; from < to; from += batchRows {
		b = s.appendRows(d, b[:0], from, min(to, from+batchRows))
		bodies = append(bodies, slices.Clone(b))
	}
	return bodies
}

// write sends the requests from concurrent clients, and returns the elapsed time.
func (s *system) write(bodies [][]byte, clients int) time.Duration {
	return s.writeTo(s.writePath, bodies, clients)
}

// writeLines is like write, for the line protocol.
func (s *system) writeLines(bodies [][]byte, clients int) time.Duration {
	return s.writeTo(linesPath, bodies, clients)
}

// writeRemote is like write, for Prometheus's remote write.
func (s *system) writeRemote(bodies [][]byte, clients int) time.Duration {
	if s.pair == nil {
		return s.writeTo(peerRemoteWritePath, bodies, clients)
	}
	return s.writeTo(remoteWritePath, bodies, clients)
}

func (s *system) writeTo(path string, bodies [][]byte, clients int) time.Duration {
	var next atomic.Int64
	var wg sync.WaitGroup
	errs, start := make([]error, clients), time.Now()
	for i := range clients {
		wg.Go(func() {
			c := conn{address: s.address}
			defer c.close()
			for n := next.Add(1); n <= int64(len(bodies)) && errs[i] == nil; n = next.Add(1) {
				errs[i] = c.write(path, bodies[n-1])
			}
		})
	}
	wg.Wait()
	s.must(errors.Join(errs...))
	return time.Since(start)
}

// load creates the tables of d and writes its rows. The rate includes both.
func (s *system) load(d *dataset) (rowsPerSecond float64) {
	const clients, batchRows = 4, 10_000
	var elapsed time.Duration
	if s.writePath == sqlPath {
		stable, children := d.schema()
		programs.Query(s.t, s.sql, stable)
		elapsed = s.write(children, clients)
	}
	elapsed += s.write(s.requests(d, 0, d.rows(), batchRows), clients)
	return float64(d.rows()) / elapsed.Seconds()
}

// settle makes all rows visible, and waits up to ten seconds for flushes and merges to finish.
func (s *system) settle() {
	if s.name == victoriaName {
		s.trigger("/internal/force_flush")
	}
	if s.name == questDBName {
		s.awaitWALApplied()
	}
	for range 20 {
		if s.cpuPercent(time.Second/2) < 8 {
			return
		}
	}
}

// restart stops all hosts, and returns the time from their start until q has the correct result.
func (s *system) restart(q query) time.Duration {
	(&programs.Cluster{T: s.t, Hosts: s.hosts}).RestartHosts()
	start := time.Now()
	programs.AwaitAfter(s.t, time.Minute, s.name+" has restarted", func() (bool, string) {
		c := conn{address: s.address} // unlike s.sql, it adds no backoff to the time
		defer c.close()
		_, err := s.send(&c, q)
		return err == nil, fmt.Sprint(err)
	})
	elapsed := time.Since(start)
	s.must(s.check(q, q.want()))
	return elapsed
}

// flush restarts all hosts, because a clean stop writes all rows to files. It returns the CPU time
// that the stopped processes have used together.
func (s *system) flush() (cpuSeconds float64) {
	var stopped []*exec.Cmd
	for _, h := range s.hosts {
		stopped = append(stopped, h.Cmd)
	}
	(&programs.Cluster{T: s.t, Hosts: s.hosts}).RestartHosts()
	s.awaitReady()
	s.settle()
	if s.pair != nil {
		s.connectToMaster() // either host may have won the election
	}

	for _, cmd := range stopped {
		cpuSeconds += (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
	}
	return cpuSeconds
}

// storedBytes returns the size of the first host's samples with their block index. It leaves out
// the WAL and the catalog of a pair, and VictoriaMetrics' index of labels. The host must be idle.
func (s *system) storedBytes() (size float64) {
	samples := regexp.MustCompile(`\.rows$|/data/data/(small|big)/.*\.bin$`)
	s.must(filepath.Walk(s.hosts[0].Dir, func(path string, info os.FileInfo, err error) error {
		if errors.Is(err, os.ErrNotExist) {
			return nil // removed since the directory was read
		}
		if err == nil && samples.MatchString(path) {
			size += float64(info.Size())
		}
		return err
	}))
	if size == 0 {
		s.t.Fatalf("%s has no files with samples", s.name)
	}
	return size
}

// checkCount checks the number of rows in a super table of a pair. It ignores a peer.
func (s *system) checkCount(table string, rows int) {
	if s.pair != nil {
		s.must(s.check(query{sql: "SELECT count(*) FROM " + table}, [][]any{{float64(rows)}}))
	}
}

func (s *system) supports(q query) bool {
	if s.name == questDBName {
		return q.questSQL != ""
	}
	return s.sql != nil || q.promQL != ""
}

// send runs a query without decoding its result.
func (s *system) send(c *conn, q query) (ms float64, err error) {
	if q.influxQL != "" {
		return c.post(q.influxQL, nil)
	}
	if s.name == questDBName {
		return c.post(questDBPath(q.questSQL), nil)
	}
	if s.sql == nil {
		return c.post(q.promQL, nil)
	}
	if q.sql == "" {
		return c.post(promQLPrefix+q.promQL, nil)
	}
	return c.post(sqlPath, []byte(q.sql))
}

// check runs a query and compares its result with want.
func (s *system) check(q query, want [][]any) error {
	got, err := s.result(q)
	if err != nil {
		return err
	}
	if !q.ordered || s.sql == nil {
		want = slices.Clone(want)
		resultset.Sort(want)
		resultset.Sort(got)
	}
	return resultset.Diff(got, want)
}

func (s *system) result(q query) ([][]any, error) {
	if s.sql != nil {
		return resultset.Query(s.t.Context(), s.sql, q.sql)
	}
	if s.name == questDBName {
		return s.questDBRows(q.questSQL)
	}
	body, err := s.fetch(q.promQL)
	if err != nil {
		return nil, err
	}
	var response struct{ Data struct{ Result []promSeries } }
	err = json.Unmarshal(body, &response)
	return promRows(q, response.Data.Result), err
}

// A promSeries is one series in a response of the Prometheus API. A sample is a time and a value.
type promSeries struct {
	Metric map[string]string
	Value  [2]json.Number   // of an instant query
	Values [][2]json.Number // of a range query
}

// promRows combines the samples that have the same time and host into rows.
func promRows(q query, result []promSeries) (rows [][]any) {
	type key struct {
		time int
		host string
	}
	values := map[key]map[string]float64{}
	for _, series := range result {
		if series.Values == nil {
			series.Values = append(series.Values, series.Value)
		}
		for _, sample := range series.Values {
			seconds, _ := sample[0].Float64() // Unmarshal has validated both numbers
			k := key{int(math.Round(seconds)) * second, series.Metric["hostname"]}
			if values[k] == nil {
				values[k] = map[string]float64{}
			}
			values[k][series.Metric["__name__"]], _ = sample[1].Float64()
		}
	}
	for k, v := range values {
		rows = append(rows, q.promRow(k.time, k.host, v))
	}
	return rows
}

// cpuSeconds returns the CPU time that each host has used.
func (s *system) cpuSeconds() (seconds []float64) {
	for _, h := range s.hosts {
		used, err := rig.ProcessCPUTime(h.Cmd.Process.Pid)
		s.must(err)
		seconds = append(seconds, used.Seconds())
	}
	return seconds
}

// cpuPercent sleeps for period, and returns the share of one core that the busiest host has used.
func (s *system) cpuPercent(period time.Duration) float64 {
	before := s.cpuSeconds()
	time.Sleep(period)
	return 100 * largestIncrease(before, s.cpuSeconds()) / period.Seconds()
}

// memoryMB returns the current and the peak resident size of each host.
func (s *system) memoryMB() (current, peak []float64) {
	for _, h := range s.hosts {
		resident, _, err := rig.Memory(h.Cmd.Process.Pid)
		s.must(err)
		most, err := rig.PeakMemory(h.Cmd.Process.Pid)
		s.must(err)
		current, peak = append(current, float64(resident)/1e6), append(peak, float64(most)/1e6)
	}
	return current, peak
}
