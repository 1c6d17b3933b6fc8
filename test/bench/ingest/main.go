// Command ingest measures how fast a pair with its arbitrator ingests rows over HTTP. It runs real
// processes in network namespaces on real disks. A statement is acknowledged only when its rows are
// durable on both data hosts and applied.
//
// The client shares the machine with the cluster, so it is as cheap as possible: it writes raw
// requests on persistent connections. The table shows each process's CPU time per statement. Below
// it is the sync latency of this machine's disk, which is needed to interpret the results.
//
// With -sensors, it measures the CPU time, memory and disk writes of a steady load instead.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin     = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	length  = flag.Duration("for", 5*time.Second, "length of one measurement")
	rounds  = flag.Int("rounds", 3, "measurements of each case; medians are reported")
	vgroups = flag.Int("vgroups", 2, "vgroups of the database")
	only    = flag.String("only", "", "measure only the cases whose name contains this")
	config  = flag.String("config", "", "a line for the configuration of both hosts")
	pause   = flag.Duration("pause", 0, "before the first measurement, print process ids and wait (for a profiler)")

	sensors     = flag.Duration("sensors", 0, "instead of the cases, measure the cost of sensors that report for this long")
	sensorCount = flag.Int("count", 10_000, "with -sensors, the number of sensors")
	backfill    = flag.Bool("backfill", false, "with -sensors, send past readings without pauses")
	watched     = flag.Bool("watched", false, "with -sensors, add a stream and an alarm on all sensors")
)

// load is one benchmark case: the number of connections, the size of a statement, and the host.
type load struct {
	name        string
	connections int
	rows        int // per statement
	other       bool
}

var loads = []load{
	{"1 row x 1", 1, 1, false},
	{"1 row x 64", 64, 1, false},
	{"1 row x 256", 256, 1, false},
	{"1 row x 1, other host", 1, 1, true},
	{"1 row x 64, other host", 64, 1, true},
	{"1 row x 256, other host", 256, 1, true},
	{"1000 rows x 8", 8, 1000, false},
}

// maxConnections is also the number of tables: there is one for each connection.
const maxConnections = 256

func main() { rig.Main(run) }

func run(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "ingest")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	ownDisks := *sensors > 0 // to count the bytes that they receive
	r, err := rig.New(dir, rig.Options{Bin: *bin, Config: []string{*config}, Disks: ownDisks, FullBlocks: true, LogsOnDisk: ownDisks})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	leader, other, err := prepare(ctx, r)
	if err != nil {
		return err
	}
	if *pause > 0 {
		fmt.Printf("leader %d, other %d, arbitrator %d, client %d\n",
			r.Pid(leader), r.Pid(other), r.Pid(rig.Arbitrator), os.Getpid())
		time.Sleep(*pause)
	}
	b := bench{rig: r, leader: leader, other: other}
	if *sensors > 0 {
		return b.measureSensors(ctx, dir)
	}
	if *rollup {
		return b.measureRollup(ctx)
	}
	fmt.Printf("%-24s %10s %9s %9s   CPU us per statement of\n", "", "rows/s", "p50", "p99")
	fmt.Printf("%-24s %10s %9s %9s %8s %8s %8s %8s\n", "", "", "", "", "leader", "other", "arbitr.", "client")
	for _, l := range loads {
		if !strings.Contains(l.name, *only) {
			continue
		}
		if err := b.measure(ctx, l); err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
	}
	if err := b.printStability(ctx); err != nil {
		return err
	}
	syncs, err := sender.SyncLatencies(ctx, dir, time.Second, 0)
	if err != nil {
		return err
	}
	fmt.Printf("floor: one write and sync of this disk takes %s\n", ms(syncs[len(syncs)/2]))
	return nil
}

// prepare starts a cluster with one table for each connection, and returns the leader and the other
// host.
func prepare(ctx context.Context, r *rig.Rig) (leader, other string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	if err := r.Up(ctx); err != nil {
		return "", "", err
	}
	if err := r.SQL(ctx, rig.A, fmt.Sprintf("CREATE DATABASE d REPLICA 2 VGROUPS %d", *vgroups)); err != nil {
		return "", "", err
	}
	for c := 0; c < maxConnections && *sensors == 0; c++ { // sensors create their own tables
		if err := r.SQL(ctx, rig.A, fmt.Sprintf("CREATE TABLE d.t%d (ts TIMESTAMP, v DOUBLE, n BIGINT)", c)); err != nil {
			return "", "", err
		}
	}
	return sender.Leader(ctx, r, *vgroups)
}

// bench measures one load after the other on one cluster.
type bench struct {
	rig           *rig.Rig
	leader, other string
	next          [maxConnections]int64 // the second of each table's next row
}

// printStability prints the follower's gaps between heartbeats, and the Raft terms. A term above 2
// shows a failover, although no fault was injected.
func (b *bench) printStability(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+b.rig.EndPoint(b.other)+"/metrics", nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	for _, line := range regexp.MustCompile(`(?m)^tnode_(heartbeat_gap|failover_timeout|group_term).*`).FindAll(metrics, -1) {
		fmt.Printf("%s\n", line)
	}
	return err
}

// result is the result of one measurement.
type result struct {
	rowsPerSecond float64
	p50, p99      time.Duration
	cpu           [4]float64 // us per statement: leader, other, arbitrator, client
}

func (b *bench) measure(ctx context.Context, l load) error {
	var all []result
	for range *rounds {
		f, err := b.once(ctx, l)
		if err != nil {
			return err
		}
		all = append(all, f)
	}
	fmt.Printf("%-24s %10.0f %9s %9s", l.name,
		median(all, func(f result) float64 { return f.rowsPerSecond }),
		ms(median(all, func(f result) time.Duration { return f.p50 })),
		ms(median(all, func(f result) time.Duration { return f.p99 })))
	for i := range all[0].cpu {
		fmt.Printf(" %8.1f", median(all, func(f result) float64 { return f.cpu[i] }))
	}
	fmt.Println()
	return nil
}

func median[T float64 | time.Duration](all []result, of func(result) T) T {
	values := make([]T, len(all))
	for i, f := range all {
		values[i] = of(f)
	}
	slices.Sort(values)
	return values[len(values)/2]
}

func ms(d time.Duration) string { return fmt.Sprintf("%.3f ms", float64(d.Microseconds())/1000) }

// warmUp comes before every measurement.
const warmUp = time.Second

func (b *bench) once(ctx context.Context, l load) (result, error) {
	host := b.leader
	if l.other {
		host = b.other
	}
	senders, err := sender.Dial(ctx, b.rig.EndPoint(host), "/rest/sql", l.connections)
	if err != nil {
		return result{}, err
	}
	defer senders.Close()
	insert := func(text []byte, table int) []byte {
		text = strconv.AppendInt(append(text, "INSERT INTO d.t"...), int64(table), 10)
		text = append(text, " VALUES "...)
		first := b.next[table]
		b.next[table] += int64(l.rows)
		for i := range int64(l.rows) {
			text = sender.AppendRow(text, first+i)
		}
		return text
	}
	if _, err := senders.Send(ctx, warmUp, insert); err != nil {
		return result{}, err
	}
	before, err := b.cpuTimes()
	if err != nil {
		return result{}, err
	}
	start := time.Now()
	times, err := senders.Send(ctx, *length, insert)
	took := time.Since(start)
	if err != nil {
		return result{}, err
	}
	after, err := b.cpuTimes()
	if err != nil {
		return result{}, err
	}
	n := len(times)
	f := result{
		rowsPerSecond: float64(n*l.rows) / took.Seconds(), p50: times[n/2], p99: times[n*99/100],
	}
	for i := range f.cpu {
		f.cpu[i] = float64((after[i] - before[i]).Microseconds()) / float64(n)
	}
	return f, nil
}

// cpuTimes returns the CPU time that each process has used so far, in the order of result.cpu.
func (b *bench) cpuTimes() (times [4]time.Duration, err error) {
	for i, name := range []string{b.leader, b.other, rig.Arbitrator} {
		if times[i], err = b.rig.CPUTime(name); err != nil {
			return times, err
		}
	}
	times[3], err = rig.OwnCPUTime()
	return times, err
}
