package tsbs

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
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

const baselineName = "baseline"

// A system is a running pair, VictoriaMetrics or InfluxDB. It stops when its test ends.
type system struct {
	t                        *testing.T
	name, address, writePath string
	hosts                    []*programs.Process
	appendRows               func(d *dataset, b []byte, from, to int) []byte
	sql                      *client.Client // nil unless it is a pair
}

// startPair starts a pair with an empty database. Requests go to the master of the first vgroup.
func startPair(t *testing.T, vgroups int) *system {
	return startPairFrom(t, pairName, programs.Path(""), vgroups)
}

// startPairFrom is like startPair, with the tnode in binDir.
func startPairFrom(t *testing.T, name, binDir string, vgroups int) *system {
	t.Setenv("TZ", "UTC") // for INTERVAL(1d)
	pair := programs.NewCluster(t, 2)
	for _, h := range pair.Hosts {
		h.BinDir = binDir
	}
	pair.Start()
	programs.Query(t, pair.Client, fmt.Sprint("CREATE DATABASE d REPLICA 2 KEEP 36500 VGROUPS ", vgroups))
	pair.AwaitHealthy()
	master, config := pair.Hosts[pair.Master("d")], client.DefaultConfig()
	config.Database, config.Timeout = "d", requestTimeout
	return &system{t, name, master.HTTP, sqlPath, pair.Hosts, (*dataset).appendInsert, programs.DialWith(t, config, master)}
}

// startPairs starts a pair, and another one of the build in -baseline, if any.
func startPairs(t *testing.T, vgroups int) []*system {
	pairs := []*system{startPair(t, vgroups)}
	if *baseline != "" {
		pairs = append(pairs, startPairFrom(t, baselineName, *baseline, vgroups))
	}
	return pairs
}

// startSystems starts a pair and the system that the flags compare it with.
func startSystems(t *testing.T, vgroups int) []*system {
	if *baseline != "" || *victoria == "" {
		return startPairs(t, vgroups)
	}
	path, err := exec.LookPath(*victoria)
	if err != nil {
		t.Fatalf("%v; install it, or pass -victoria= to measure the pair alone", err)
	}
	p := programs.NewExternal(t, path)
	p.Args = []string{"-storageDataPath", filepath.Join(p.Dir, "data"), "-httpListenAddr", p.HTTP, "-retentionPeriod", "50y"}
	s := &system{t, victoriaName, p.HTTP, "/write?precision=ms", []*programs.Process{p.Start()}, (*dataset).appendLines, nil}
	programs.Await(t, "VictoriaMetrics serves", func() bool { _, err := s.fetch("/health"); return err == nil })
	return []*system{startPair(t, vgroups), s}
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
	s := &system{t, influxName, p.HTTP, linesPath, []*programs.Process{p.Start()}, (*dataset).appendLines, nil}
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
	var next atomic.Int64
	var wg sync.WaitGroup
	errs, start := make([]error, clients), time.Now()
	for i := range clients {
		wg.Go(func() {
			c := conn{address: s.address}
			defer c.close()
			for n := next.Add(1); n <= int64(len(bodies)) && errs[i] == nil; n = next.Add(1) {
				_, errs[i] = c.post(s.writePath, bodies[n-1])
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
		_, err := s.fetch("/internal/force_flush")
		s.must(err)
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

func (s *system) supports(q query) bool { return s.sql != nil || q.promQL != "" }

// send runs a query without decoding its result.
func (s *system) send(c *conn, q query) (ms float64, err error) {
	if s.sql == nil {
		return c.post(q.promQL, nil)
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
