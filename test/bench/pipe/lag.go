package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/bench/sender"
)

const (
	// markInterval is chosen not to align with the batches of a stream.
	markInterval = 17 * time.Millisecond
	// pollInterval is the most by which a lag is overestimated, apart from the time of the query.
	pollInterval = 5 * time.Millisecond
)

// lag writes marker rows alongside the load, into the same log, and times each from its
// acknowledgement until a SELECT at the sink returns it. A marker does not wait for the previous
// one to arrive, so a stall counts for every marker that it delays.
func (l *load) lag(ctx context.Context, rate float64) error {
	table := l.stable + "_marks"
	if err := l.execAndSync(ctx, "CREATE TABLE "+piped+"."+table+" (ts TIMESTAMP, v DOUBLE, n BIGINT)"); err != nil {
		return err
	}
	var written sample
	var lags []time.Duration
	duration := 8 * *length
	acks := make(chan time.Time, duration/markInterval+2) // never full; closed after the last mark
	all, running := errgroup.WithContext(ctx)
	all.Go(func() (err error) {
		written, err = l.write(running, piped, duration, rate)
		return err
	})
	all.Go(func() error { return l.mark(running, table, duration, acks) })
	all.Go(func() (err error) {
		lags, err = l.watch(running, table, duration+time.Minute, acks)
		return err
	})
	if err := all.Wait(); err != nil {
		return fmt.Errorf("measure the lag: %w", err)
	}
	slices.Sort(lags)
	n := len(lags)
	fmt.Printf("  lag at           %9.0f rows/s: p50 %d ms, p99 %d ms, longest %d ms, of %d marks\n",
		written.rate(), lags[n/2].Milliseconds(), lags[n*99/100].Milliseconds(), lags[n-1].Milliseconds(), n)
	return l.awaitSync(ctx)
}

func (b *bench) mark(ctx context.Context, table string, duration time.Duration, acks chan<- time.Time) error {
	defer close(acks)
	tick := time.Tick(markInterval)
	for n, began := int64(0), time.Now(); time.Since(began) < duration; n++ {
		if _, err := b.atSource.Exec(ctx, fmt.Sprintf("INSERT INTO %s.%s VALUES %s", piped, table, sender.AppendRow(nil, n))); err != nil {
			return err
		}
		acks <- time.Now()
		<-tick
	}
	return nil
}

func (b *bench) watch(ctx context.Context, table string, timeout time.Duration, acks <-chan time.Time) (lags []time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var seen int64
	for acked := range acks {
		for seen <= int64(len(lags)) {
			if err := loop.Pause(ctx, pollInterval); err != nil {
				return nil, err
			}
			if seen, err = b.countAtSink(ctx, table); err != nil {
				return nil, err
			}
		}
		lags = append(lags, time.Since(acked))
	}
	return lags, nil
}
