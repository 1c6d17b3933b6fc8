package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// A collector sends the readings of all sensors in turn, in requests at equal intervals.

const (
	sensorInterval  = 10 * time.Second
	requestLines    = 1000 // the default of Telegraf
	maxJitterMillis = 20

	startUpTime = 30 * time.Second // a new host fills its first WAL segments with zeros

	// writebackInterval is how long Linux by default keeps data that was not synced in memory.
	writebackInterval = 30 * time.Second
)

// A plant has sensors whose values drift slowly, and are reported with two decimals.
type plant struct {
	client *client.Client
	random *rand.Rand
	values []float64 // of each sensor
	next   int       // the sensor that reports next
	clock  time.Time // of the next request
	rows   int64     // stored so far
}

// report sends the requests for length of the plant's time. It never gets ahead of the wall clock.
func (p *plant) report(ctx context.Context, length time.Duration) error {
	requestInterval := sensorInterval * requestLines / time.Duration(len(p.values))
	var body []byte
	for range length / requestInterval {
		body = body[:0]
		for range requestLines {
			p.values[p.next] += 0.03 * p.random.NormFloat64()
			at := p.clock.UnixMilli() + p.random.Int64N(maxJitterMillis)
			body = fmt.Appendf(body, "plant,hall=h%d,sensor=s%05d value=%.2f %d\n", p.next%20, p.next, 50+p.values[p.next], at)
			p.next = (p.next + 1) % len(p.values)
		}
		if err := loop.Pause(ctx, time.Until(p.clock)); err != nil {
			return err
		}
		rejected, err := p.client.WriteLines(ctx, "d", "ms", body)
		if err != nil {
			return fmt.Errorf("write lines: %w", err)
		}
		if rejected != (client.Rejection{}) {
			return fmt.Errorf("lines were rejected: %v", rejected)
		}
		p.rows += requestLines
		p.clock = p.clock.Add(requestInterval)
	}
	return nil
}

// watch creates a stream and an alarm, and reports until they have created their tables.
func (p *plant) watch(ctx context.Context) error {
	for _, statement := range []string{
		"CREATE STREAM minutes INTO d.plant_1m AS SELECT _wstart, AVG(value) mean FROM d.plant PARTITION BY tbname INTERVAL(1m)",
		"CREATE ALARM dead_sensor ON d.plant WHEN SILENT FOR 15m",
	} {
		if _, err := p.client.Exec(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
	}
	return p.report(ctx, time.Minute+sensorInterval)
}

func syncDisks(r *rig.Rig, names []string) (err error) {
	for _, name := range names {
		err = errors.Join(err, r.SyncDisk(name))
	}
	return err
}

// usage is what a machine has used since it started. writtenBytes includes the journal of its file system.
type usage struct {
	cpu                     time.Duration
	writtenBytes, peakBytes uint64
}

func usageOf(r *rig.Rig, names []string) ([]usage, error) {
	all := make([]usage, len(names))
	for i, name := range names {
		var cpuErr, diskErr, memoryErr error
		all[i].cpu, cpuErr = r.CPUTime(name)
		all[i].writtenBytes, diskErr = r.DiskWritten(name)
		all[i].peakBytes, memoryErr = rig.PeakMemory(r.Pid(name))
		if err := errors.Join(cpuErr, diskErr, memoryErr); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// measure runs a plant for the duration in the flag -for. dir is the directory of the rig.
func (b *bench) measure(ctx context.Context, dir string) error {
	c, err := b.rig.Client(b.leader)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := loop.Pause(ctx, startUpTime); err != nil {
		return err
	}
	p := &plant{client: c, random: rand.New(rand.NewPCG(1, 1)), values: make([]float64, *sensorCount), clock: time.Now()}
	if *backfill {
		p.clock = p.clock.Add(-*length - sensorInterval)
	}
	if err := p.report(ctx, sensorInterval); err != nil { // creates the tables
		return err
	}
	if *watched {
		if err := p.watch(ctx); err != nil {
			return err
		}
	}

	names := []string{b.leader, b.other, rig.Arbitrator}
	if err := syncDisks(b.rig, names); err != nil {
		return err
	}
	before, err := usageOf(b.rig, names)
	if err != nil {
		return err
	}
	for left := *length; left > 0; left -= writebackInterval {
		// The syncs make the result independent of this machine's vm.dirty_expire_centisecs.
		if err := errors.Join(p.report(ctx, min(left, writebackInterval)), syncDisks(b.rig, names)); err != nil {
			return err
		}
	}
	after, err := usageOf(b.rig, names)
	if err != nil {
		return err
	}
	days := length.Hours() / 24
	fmt.Printf("%d sensors, each every %v, for %v\n", *sensorCount, sensorInterval, *length)
	fmt.Printf("%-12s %14s %16s %20s\n", "", "CPU, s a day", "peak memory, MB", "written, MB a day")
	for i, role := range []string{"leader", "other", "arbitrator"} {
		cpu, written := after[i].cpu-before[i].cpu, after[i].writtenBytes-before[i].writtenBytes
		fmt.Printf("%-12s %14.0f %16.0f %20.0f\n", role, cpu.Seconds()/days, float64(after[i].peakBytes)/1e6, float64(written)/1e6/days)
	}
	if _, err := b.rig.Terminate(b.other); err != nil { // a clean stop flushes all rows
		return err
	}
	_, stored, err := sender.RowFiles(filepath.Join(dir, b.other))
	if err != nil {
		return err
	}
	fmt.Printf("stored: %.2f bytes for each of %d rows\n", float64(stored)/float64(p.rows), p.rows)
	return nil
}
