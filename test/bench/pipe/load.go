package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const statementRows = 1000

// load sends statements of one form. Each connection has its own tables.
type load struct {
	*bench
	stable  string
	tables  int                // per statement
	next    [connections]int64 // the second of each connection's next row
	shipped int64              // rows that the sink must receive
}

// sample is the result of one or more periods of writing.
type sample struct {
	rows               int64
	took, behind       time.Duration // time spent writing, and from then until the sink caught up
	sourceCPU, sinkCPU time.Duration // of the data hosts, over both times
}

func (t sample) rate() float64 { return float64(t.rows) / t.took.Seconds() }

func (t sample) plus(o sample) sample {
	return sample{t.rows + o.rows, t.took + o.took, max(t.behind, o.behind), t.sourceCPU + o.sourceCPU, t.sinkCPU + o.sinkCPU}
}

func (l *load) measure(ctx context.Context) error {
	for _, db := range []string{plain, piped} {
		tables := []byte("CREATE TABLE")
		for t := range connections * l.tables {
			tables = fmt.Appendf(tables, " %s.%s%d USING %[1]s.%[2]s TAGS (%[3]d)", db, l.stable, t)
		}
		if err := l.execAndSync(ctx, fmt.Sprintf("CREATE STABLE %s.%s (ts TIMESTAMP, v DOUBLE, n BIGINT) TAGS (place INT)", db, l.stable), string(tables)); err != nil {
			return err
		}
		if _, err := l.takeSample(ctx, db, *length/2); err != nil { // to warm up
			return err
		}
	}
	full, err := l.throughput(ctx)
	if err != nil {
		return err
	}
	if err := l.lag(ctx, full/2); err != nil {
		return err
	}
	if err := l.catchUp(ctx, full); err != nil {
		return err
	}
	return l.checkRowCount(ctx, l.stable, l.shipped)
}

// write writes rate rows per second, or as fast as possible if rate is zero.
func (l *load) write(ctx context.Context, db string, length time.Duration, rate float64) (sample, error) {
	senders, err := sender.Dial(ctx, l.source.EndPoint(l.leader), "/rest/sql/"+db, connections)
	if err != nil {
		return sample{}, err
	}
	defer senders.Close()
	var rows atomic.Int64
	began := time.Now()
	_, err = senders.Send(ctx, length, func(text []byte, connection int) []byte {
		if n := rows.Add(statementRows); rate > 0 {
			time.Sleep(time.Duration(float64(n)/rate*float64(time.Second)) - time.Since(began))
		}
		return l.statement(text, connection)
	})
	if db == piped {
		l.shipped += rows.Load()
	}
	return sample{rows: rows.Load(), took: time.Since(began)}, err
}

func (l *load) statement(text []byte, connection int) []byte {
	first, each := l.next[connection], int64(statementRows/l.tables)
	l.next[connection] += each
	text = append(text, "INSERT INTO"...)
	for t := range l.tables {
		text = strconv.AppendInt(append(append(text, ' '), l.stable...), int64(connection*l.tables+t), 10)
		text = append(text, " VALUES "...)
		for i := range each {
			// Tables in one statement differ in timestamps and values, to keep compression realistic.
			text = sender.AppendRow(text, first+i+int64(t)*37)
		}
	}
	return text
}

// takeSample writes at full speed and waits for the sink to catch up.
func (l *load) takeSample(ctx context.Context, db string, length time.Duration) (sample, error) {
	source, sink, err := l.cpuTimes()
	if err != nil {
		return sample{}, err
	}
	t, err := l.write(ctx, db, length, 0)
	written := time.Now()
	if err := errors.Join(err, l.awaitSync(ctx)); err != nil {
		return t, err
	}
	t.behind = time.Since(written)
	t.sourceCPU, t.sinkCPU, err = l.cpuTimes()
	t.sourceCPU, t.sinkCPU = t.sourceCPU-source, t.sinkCPU-sink
	return t, err
}

func (b *bench) cpuTimes() (source, sink time.Duration, _ error) {
	first, errA := b.source.CPUTime(rig.A)
	second, errB := b.source.CPUTime(rig.B)
	sink, err := b.sink.CPUTime(rig.A)
	return first + second, sink, errors.Join(errA, errB, err)
}

// throughput compares the ingest rates with and without a stream, and returns the latter.
func (l *load) throughput(ctx context.Context) (float64, error) {
	var with, without sample
	var ratios []float64
	order := []string{plain, piped}
	for range *rounds {
		samples := map[string]sample{}
		for _, db := range order {
			var err error
			if samples[db], err = l.takeSample(ctx, db, *length); err != nil {
				return 0, err
			}
		}
		slices.Reverse(order) // a sample inherits the flushes of the previous one
		with, without = with.plus(samples[piped]), without.plus(samples[plain])
		ratios = append(ratios, 100*samples[piped].rate()/samples[plain].rate())
	}
	fmt.Printf("  without a stream %9.0f rows/s; CPU per row %d ns at the source\n", without.rate(), int64(without.sourceCPU)/without.rows)
	fmt.Printf("  with a stream    %9.0f rows/s; CPU per row %d ns at the source, %d ns at the sink, which was done at most %d ms later\n",
		with.rate(), int64(with.sourceCPU)/with.rows, int64(with.sinkCPU)/with.rows, with.behind.Milliseconds())
	fmt.Printf("  throughput       %9.1f %% (single rounds: %.0f)\n", 100*with.rate()/without.rate(), ratios)
	return without.rate(), nil
}

// catchUp builds a backlog at full speed, and measures how fast it reaches the sink while there are
// no writes.
func (l *load) catchUp(ctx context.Context, full float64) error {
	if _, err := l.atSource.Exec(ctx, "STOP PIPE p"); err != nil {
		return err
	}
	if _, err := l.write(ctx, piped, 8**length, 0); err != nil {
		return err
	}
	has, err := l.countAtSink(ctx, l.stable)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := l.execAndSync(ctx, "START PIPE p"); err != nil {
		return err
	}
	t := sample{rows: l.shipped - has, took: time.Since(began)}
	fmt.Printf("  catching up      %9.0f rows/s (%d rows, writers stopped): %.1f x half of full ingest, %.1f x full ingest\n",
		t.rate(), t.rows, 2*t.rate()/full, t.rate()/full)
	return nil
}
