// Command pipe measures what a pipe costs its source, how far the sink lags, and how fast it catches
// up. It also counts the bytes on a thin link (thin.go), and measures an idle hub (hub.go).
//
// The source is a pair with its arbitrator. The sink is a single host. In production it has its own
// machine, so here it gets the last CPU and a disk in memory. The source and the client share the
// other CPUs. The cases being compared alternate, so ratios are more reliable than rates.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin    = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	length = flag.Duration("for", 2*time.Second, "length of one sample; the lag and backlog phases take eight times as long")
	rounds = flag.Int("rounds", 20, "number of samples with and without a stream")
	only   = flag.String("only", "", "measure only the cases whose name contains this")

	trickleMinutes = flag.Int("trickle", 10, "minutes for which the bytes of ten rows a second are counted")
	idleInterval   = flag.Duration("idle-interval", 4*time.Second, "interval of the pipe without rows, at least 4s; it is measured for 30 times as long")
	sites          = flag.Int("sites", 200, "number of sites of the idle hub")
)

const (
	vgroups, connections = 2, 8
	// The databases of the source. Only the first has a pipe.
	piped, plain = "d", "plain"
)

// bench holds the two clusters.
type bench struct {
	dir              string // for all files
	source, sink     *rig.Rig
	atSource, atSink *client.Client
	leader           string // of the source
}

func main() { rig.Main(run) }

func run(ctx context.Context) error {
	isolated := rig.Options{Bin: *bin, Disks: true, DiskMB: 4096, Memory: true, Isolated: rig.A}
	ordinary := rig.Options{Bin: *bin}
	statements := func(stable string, tables int) step {
		return func(b *bench, ctx context.Context) error {
			return (&load{bench: b, stable: stable, tables: tables}).measure(ctx)
		}
	}
	for _, c := range []struct {
		name             string
		sink             rig.Options
		prepare, measure step
	}{
		{"a trading day: 5,000 new tables of 242 rows", isolated, (*bench).prepare, (*bench).tradingDay},
		{"statements of 1,000 rows of one table", isolated, (*bench).prepare, statements("deep", 1)},
		{"statements of one row of each of 1,000 tables", isolated, (*bench).prepare, statements("wide", statementRows)},
		{"a thin link with ten rows a second", ordinary, (*bench).startThin, (*bench).trickle},
		{"a thin link without rows", ordinary, (*bench).startThin, (*bench).idle},
		{"a thin link of 64 kbit/s", ordinary, (*bench).startThin, (*bench).slowLink},
		{"an idle hub", ordinary, (*bench).startHub, (*bench).idleHub},
	} {
		if !strings.Contains(c.name, *only) {
			continue
		}
		fmt.Println(c.name)
		if err := runCase(ctx, c.sink, c.prepare, c.measure); err != nil {
			return err
		}
	}
	return nil
}

// A step is a method of bench.
type step func(*bench, context.Context) error

// runCase runs the steps of one case on new clusters.
func runCase(ctx context.Context, sink rig.Options, prepare, measure step) (err error) {
	b := &bench{}
	if b.dir, err = os.MkdirTemp("", "pipe"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	if b.sink, err = rig.New(b.file("sink"), sink); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.sink.Close()) }()
	if b.source, err = rig.New(b.file("source"), rig.Options{Bin: *bin}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.source.Close()) }()
	if err := prepare(b, ctx); err != nil {
		return err
	}
	return measure(b, ctx)
}

func (b *bench) prepare(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	const create = "CREATE DATABASE %s REPLICA %d VGROUPS %d"
	if err := errors.Join(rig.Connect(b.source, b.sink), b.sink.UpAlone(ctx), b.source.Up(ctx)); err != nil {
		return err
	}
	err = errors.Join(b.sink.SQL(ctx, rig.A, fmt.Sprintf(create, piped, 1, vgroups)), b.source.SQL(ctx, rig.A, fmt.Sprintf(create, piped, 2, vgroups)))
	if err != nil {
		return err
	}
	if b.leader, _, err = sender.Leader(ctx, b.source, vgroups); err != nil {
		return err
	}
	if b.atSource, err = b.source.Client(b.leader); err != nil {
		return err
	}
	if b.atSink, err = b.sink.Client(rig.A); err != nil {
		return err
	}
	return b.execAndSync(ctx, fmt.Sprintf(create, plain, 2, vgroups), fmt.Sprintf(
		"CREATE PIPE p WITH SOURCE ('source.databases'='%s') WITH SINK ('sink.node-urls'='%s', 'sink.password'='%s')", piped, b.sink.EndPoint(rig.A), rig.Password))
}

// execAndSync runs statements at the source and waits for the sink to catch up.
func (b *bench) execAndSync(ctx context.Context, statements ...string) error {
	if err := execAll(ctx, b.atSource, statements...); err != nil {
		return err
	}
	return b.awaitSync(ctx)
}

func execAll(ctx context.Context, c *client.Client, statements ...string) error {
	for _, statement := range statements {
		if _, err := c.Exec(ctx, statement); err != nil {
			return fmt.Errorf("%.80s: %w", statement, err)
		}
	}
	return nil
}

// awaitSync waits until the sink has the whole log.
func (b *bench) awaitSync(ctx context.Context) error {
	return b.awaitStreams(ctx, vgroups, 2*time.Minute)
}

// awaitStreams waits until n streams have delivered their whole logs.
func (b *bench) awaitStreams(ctx context.Context, n int, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		streams, err := b.atSource.Query(ctx, "SHOW REPLICATION STREAMS")
		if err != nil {
			return err
		}
		done := 0
		for i := range streams.Data {
			if streams.Text(i, streams.Index("status")) == "RUNNING" && streams.Text(i, streams.Index("diff")) == "0" {
				done++
			}
		}
		if done == n {
			return nil
		}
		if err := loop.Pause(ctx, time.Duration(n)*10*time.Millisecond); err != nil {
			return fmt.Errorf("wait for the streams %v: %w", streams.Data, err)
		}
	}
}

// countAtSink counts the rows of a table at the sink.
func (b *bench) countAtSink(ctx context.Context, table string) (int64, error) {
	rows, err := b.atSink.Query(ctx, "SELECT COUNT(*) FROM "+piped+"."+table)
	if err != nil || len(rows.Data) == 0 {
		return 0, err
	}
	n, _ := rows.Int(0, 0)
	return n, nil
}

// checkRowCount checks the row count at the sink, so that no result includes lost rows.
func (b *bench) checkRowCount(ctx context.Context, table string, want int64) error {
	got, err := b.countAtSink(ctx, table)
	if err == nil && got != want {
		return fmt.Errorf("the sink has %d rows of %s, want %d", got, table, want)
	}
	return err
}
