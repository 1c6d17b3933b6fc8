package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/bench/sender"
)

// This file measures the cost of rollups, with live timestamps and windows of one minute:
//
//	bin/bench/ingest -rollup -for 2m
//
// It alternates full ingest without and with a stream. It then reports how long after its end a window
// is visible for all tables, and the log entries of an idle stream.
//
// Rounds on a shared machine differ by more than a stream costs. It therefore also compares the seconds of
// each pass with those around them. The rounds without a stream show the noise of that figure.

var rollup = flag.Bool("rollup", false, "measure a stream over 10,000 tables instead; use -for 2m")

const (
	rollupTables       = 10_000
	rollupConnections  = 8
	tablesPerStatement = rollupTables / rollupConnections

	// passSeconds is how long after the end of a window its pass can slow the clients.
	passSeconds = 6
)

func (b *bench) measureRollup(ctx context.Context) error {
	c, err := b.rig.Client(b.leader)
	if err != nil {
		return err
	}
	defer c.Close()
	exec := func(statements ...string) (err error) {
		for i := 0; i < len(statements) && err == nil; i++ {
			_, err = c.Exec(ctx, statements[i])
		}
		return err
	}
	var without, with []result
	losses := map[bool][]float64{} // by hasStream
	for round := range 2 * *rounds {
		// The order is yes, no, no, yes, so that a drift of the machine affects both alike. The last round
		// leaves its stream for printIdlePasses.
		remaining := 2*(*rounds) - round
		hasStream := remaining%4 < 2
		setUp := []string{
			"DROP DATABASE IF EXISTS live", fmt.Sprintf("CREATE DATABASE live REPLICA 2 VGROUPS %d", *vgroups),
			"CREATE STABLE live.s (ts TIMESTAMP, v DOUBLE) TAGS (n INT)",
		}
		for connection := range rollupConnections {
			setUp = append(setUp, string(liveRows(nil, connection, " USING live.s TAGS (1)")))
		}
		if hasStream {
			setUp = append(setUp, "CREATE STREAM r INTO live.s_1m AS SELECT _wstart, AVG(v) a, MAX(v) m, COUNT(*) c FROM live.s PARTITION BY tbname INTERVAL(1m)")
		}
		if err := exec(setUp...); err != nil {
			return err
		}
		f, perSecond, err := b.ingestLive(ctx, c, hasStream)
		if err != nil {
			return err
		}
		fmt.Printf("round %d: %.0f rows/s, stream: %v\n", round+1, f.rowsPerSecond, hasStream)
		losses[hasStream] = append(losses[hasStream], perSecond.lossesAfterWindows()...)
		if hasStream {
			with = append(with, f)
		} else {
			without = append(without, f)
		}
	}
	rate := func(f result) float64 { return f.rowsPerSecond }
	fmt.Printf("rows/s: %.0f without a stream, %.0f with it (%.1f%%)\n",
		median(without, rate), median(with, rate), 100*median(with, rate)/median(without, rate))
	cpu := func(f result) float64 { return (f.cpu[0] + f.cpu[1]) / tablesPerStatement }
	fmt.Printf("CPU us per row on both hosts: %.2f without a stream, %.2f with it\n", median(without, cpu), median(with, cpu))
	fmt.Printf("%% of a minute's rows lost after each window: %.1f without a stream, %.1f with it\n", losses[false], losses[true])
	return printIdlePasses(ctx, c)
}

// A timeline counts the statements of each second of a round.
type timeline struct {
	start  int64 // in Unix seconds
	counts []atomic.Int64
}

func newTimeline(start time.Time, length time.Duration) timeline {
	return timeline{start: start.Unix(), counts: make([]atomic.Int64, length/time.Second)}
}

func (t timeline) add(now time.Time) {
	if second := now.Unix() - t.start; 0 <= second && second < int64(len(t.counts)) {
		t.counts[second].Add(1)
	}
}

// rate returns the statements per second in the passSeconds that begin at an index.
func (t timeline) rate(from int) (rate float64) {
	for i := range passSeconds {
		rate += float64(t.counts[from+i].Load()) / passSeconds
	}
	return rate
}

// lossesAfterWindows returns the shortfall in the passSeconds after each full minute, in percent of a
// minute's statements. The seconds before and after give the expected rate.
func (t timeline) lossesAfterWindows() (percent []float64) {
	for end := 1 + passSeconds; end+2*passSeconds <= len(t.counts); end++ {
		if (t.start+int64(end))%60 != 0 {
			continue
		}
		expected := (t.rate(end-passSeconds) + t.rate(end+passSeconds)) / 2
		percent = append(percent, 100*(1-t.rate(end)/expected)*passSeconds/60)
	}
	return percent
}

// liveRows appends an INSERT of one current row into each table of a connection.
func liveRows(text []byte, connection int, using string) []byte {
	text = append(text, "INSERT INTO"...)
	now := time.Now().UnixMilli()
	for i := range tablesPerStatement {
		text = strconv.AppendInt(append(text, " live.t"...), int64(connection*tablesPerStatement+i), 10)
		text = strconv.AppendInt(append(append(text, using...), " VALUES ("...), now, 10)
		text = strconv.AppendInt(append(text, ','), (now+int64(i))%1000, 10)
		text = append(text, ')')
	}
	return text
}

// ingestLive writes at full speed. With a stream, it also prints the delay of each window.
func (b *bench) ingestLive(ctx context.Context, c *client.Client, hasStream bool) (f result, perSecond timeline, err error) {
	senders, err := sender.Dial(ctx, b.rig.EndPoint(b.leader), "/rest/sql", rollupConnections)
	if err != nil {
		return f, perSecond, err
	}
	defer senders.Close()
	before, err := b.cpuTimes()
	if err != nil {
		return f, perSecond, err
	}
	start := time.Now()
	perSecond = newTimeline(start, *length)
	var watch errgroup.Group
	if hasStream {
		watch.Go(func() error { return printDelays(ctx, c, start, start.Add(*length)) })
	}
	times, err := senders.Send(ctx, *length, func(text []byte, connection int) []byte {
		perSecond.add(time.Now())
		return liveRows(text, connection, "")
	})
	f.rowsPerSecond = float64(len(times)*tablesPerStatement) / time.Since(start).Seconds()
	after, cpuErr := b.cpuTimes()
	for i := range f.cpu {
		f.cpu[i] = float64((after[i] - before[i]).Microseconds()) / float64(len(times))
	}
	return f, perSecond, errors.Join(err, cpuErr, watch.Wait())
}

// printDelays prints when each window that ends between from and to is visible for all tables.
func printDelays(ctx context.Context, c *client.Client, from, to time.Time) error {
	for end := from.Add(time.Minute + time.Second).Truncate(time.Minute); end.Before(to); end = end.Add(time.Minute) {
		count := fmt.Sprintf("SELECT COUNT(*) FROM live.s_1m WHERE ts = %d", end.Add(-time.Minute).UnixMilli())
		for pause, visible := time.Until(end), false; !visible; pause = 250 * time.Millisecond {
			if err := loop.Pause(ctx, pause); err != nil {
				return err
			}
			rows, err := c.Query(ctx, count)
			if err != nil {
				return err
			}
			visible = rows.Text(0, 0) == strconv.Itoa(rollupTables)
			if time.Since(end) > time.Minute {
				return fmt.Errorf("a minute after its end, a window has %s rows", rows.Text(0, 0))
			}
		}
		fmt.Printf("window visible after %.1f s\n", time.Since(end).Seconds())
	}
	return nil
}

// printIdlePasses waits until the last window is computed, and checks that no pass follows. Only a pass
// writes log entries.
func printIdlePasses(ctx context.Context, c *client.Client) error {
	var last [2]string
	for i := range last {
		if err := loop.Pause(ctx, 70*time.Second); err != nil {
			return err
		}
		rows, err := c.Query(ctx, "SHOW STREAMS")
		if err != nil {
			return err
		}
		last[i] = rows.Text(0, rows.Index("last_pass"))
	}
	fmt.Printf("an idle stream has run a pass: %v\n", last[0] != last[1])
	return nil
}
