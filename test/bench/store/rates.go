package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// warmUp comes before every measurement of a rate.
const warmUp = 500 * time.Millisecond

// rates measures one load after the other.
func (t *trial) rates(ctx context.Context) error {
	if err := t.floor(ctx); err != nil {
		return err
	}
	if err := t.makeSeries(ctx); err != nil {
		return err
	}
	for _, l := range loads {
		if !wanted(l.name) || l.using && t.peer != nil { // lines always have their tags
			continue
		}
		if err := t.rate(ctx, l); err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
	}
	return nil
}

// floor measures the least time that a pair needs to acknowledge a write: a round trip to the
// master, a round trip to the other host, and one sync, because both hosts sync concurrently.
func (t *trial) floor(ctx context.Context) error {
	const probeLength = 200 * time.Millisecond
	syncs, err := sender.SyncLatencies(ctx, t.dir, probeLength, 0)
	if err != nil {
		return err
	}
	trips, err := sender.RoundTrips(ctx, probeLength)
	if err != nil {
		return err
	}
	sync, trip := syncs[len(syncs)/2], trips[len(trips)/2]
	t.record("a bare write and fdatasync: median, ms", ms(sync))
	t.record("a bare round trip: median, ms", ms(trip))
	t.record("the floor for a pair, one sync and two round trips: ms", ms(sync+2*trip))
	return nil
}

// makeSeries creates the tables of all loads by inserting a few rows.
func (t *trial) makeSeries(ctx context.Context) error {
	alone := using
	alone.clients = 1
	_, err := t.send(ctx, alone, 100*time.Millisecond)
	return err
}

func (t *trial) rate(ctx context.Context, l load) error {
	if _, err := t.send(ctx, l, warmUp); err != nil {
		return err
	}
	cpuBefore, err := t.cpuTime()
	if err != nil {
		return err
	}
	start, rowsBefore := time.Now(), t.rows
	times, err := t.send(ctx, l, *length)
	if err != nil {
		return err
	}
	sent := float64(t.rows - rowsBefore)
	if l.clients == 1 {
		t.record(l.title+": median, ms", ms(times[len(times)/2]))
	} else {
		t.record(l.title+": rows/s", sent/time.Since(start).Seconds())
		t.record(l.title+": p99, ms", ms(times[len(times)*99/100]))
	}
	cpu, err := t.cpuTime()
	if cpu > 0 {
		t.record(l.title+": CPU of both hosts, µs a row", float64((cpu-cpuBefore).Microseconds())/sent)
	}
	return err
}

// cpuTime returns the CPU time that the two hosts have used so far, or zero for a peer.
func (t *trial) cpuTime() (time.Duration, error) {
	if t.peer != nil {
		return 0, nil
	}
	a, errA := t.rig.CPUTime(rig.A)
	b, errB := t.rig.CPUTime(rig.B)
	return a + b, errors.Join(errA, errB)
}

// send sends new rows for length, and returns the response times in ascending order.
func (t *trial) send(ctx context.Context, l load, length time.Duration) ([]time.Duration, error) {
	path, appendBody := "/rest/sql", l.appendInsert
	if t.peer != nil {
		path, appendBody = linePath, l.appendLines
	}
	senders, err := sender.DialWithPassword(ctx, t.rig.EndPoint(t.host), path, t.rig.RootPassword(), l.clients)
	if err != nil {
		return nil, err
	}
	defer senders.Close()
	var named atomic.Int64 // table references in all statements so far
	times, err := senders.Send(ctx, length, func(b []byte, _ int) []byte {
		n := named.Add(l.tables) - l.tables
		return appendBody(b, n%series, t.second+n/series*l.rows)
	})
	t.second += (named.Load()/series + 1) * l.rows
	t.rows += named.Load() * l.rows
	return times, err
}

// syncProbePause keeps the sync probe from being a load itself. The probe underestimates a stall by
// at most this much.
const syncProbePause = 5 * time.Millisecond

// longest measures the longest response time under full ingest, and the longest bare sync in the
// same period.
func (t *trial) longest(ctx context.Context) error {
	if err := t.makeSeries(ctx); err != nil {
		return err
	}
	var answers, syncs []time.Duration
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() (err error) { answers, err = t.send(ctx, batch, *longestFor); return err })
	both.Go(func() (err error) {
		syncs, err = sender.SyncLatencies(ctx, t.dir, *longestFor, syncProbePause)
		return err
	})
	if err := both.Wait(); err != nil {
		return err
	}
	title := fmt.Sprintf("%g s of full ingest: ", longestFor.Seconds())
	t.record(title+"rows/s", float64(int64(len(answers))*batch.rows)/longestFor.Seconds())
	t.record(title+"longest answer, ms", ms(slices.Max(answers)))
	t.record(title+"longest bare write and fdatasync beside it, ms", ms(slices.Max(syncs)))
	return nil
}

func ms(d time.Duration) float64 { return d.Seconds() * 1000 }
