// Command faults measures how long a client waits when a part of the cluster dies, freezes, is cut
// off, or has its disk hang.
//
// The client has one INSERT in flight, gives each attempt 250 ms by default, and then tries the other host.
// The command reports the longest time between two acknowledgements in a window after the fault,
// and in an equally long window before it.
//
// With -tdengine it instead compares the outage and the lost rows with those of TDengine 2.7.
// With -bad-links it counts the needless failovers of pairs whose network loses and delays packets.
// The package's test measures a whole site instead of one client.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin      = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	rounds   = flag.Int("rounds", 5, "measurements of each fault; the median is reported")
	only     = flag.String("fault", "", "measure only faults whose name contains this")
	window   = flag.Duration("window", 4*time.Second, "how long to watch before and after the event")
	logs     = flag.Bool("logs-on-disk", false, "put logDir on the disk that hangs")
	keep     = flag.Bool("keep", false, "keep the logs of every round")
	attempt  = flag.Duration("attempt", 250*time.Millisecond, "how long the client waits for a response")
	tdengine = flag.String("tdengine", "", "directory of TDengine's taosd and tarbitrator: compare with them; use -window 40s")
	badLinks = flag.Duration("bad-links", 0, "instead of faults, run a pair on each of several bad networks for this long; use -attempt 2s")
)

// fault is a failure to inject.
type fault struct {
	name   string
	inject func(r *rig.Rig, master, other string) error
}

var faults = []fault{
	{"master killed", func(r *rig.Rig, m, _ string) error { return r.Kill(m) }},
	{"master frozen", func(r *rig.Rig, m, _ string) error { return r.Freeze(m) }},
	{"master cut off", func(r *rig.Rig, m, _ string) error { return r.Cut(m) }},
	{"master's disk hangs", func(r *rig.Rig, m, _ string) error { return r.HangDisk(m) }},
	{"master shut down", func(r *rig.Rig, m, _ string) error { return stop(r, m) }},
	{"other shut down", func(r *rig.Rig, _, o string) error { return stop(r, o) }},
	{"other killed", func(r *rig.Rig, _, o string) error { return r.Kill(o) }},
	{"other frozen", func(r *rig.Rig, _, o string) error { return r.Freeze(o) }},
	{"other cut off", func(r *rig.Rig, _, o string) error { return r.Cut(o) }},
	{"other's disk hangs", func(r *rig.Rig, _, o string) error { return r.HangDisk(o) }},
	{"arbitrator killed", func(r *rig.Rig, _, _ string) error { return r.Kill(rig.Arbitrator) }},
	{"arbitrator frozen", func(r *rig.Rig, _, _ string) error { return r.Freeze(rig.Arbitrator) }},
}

// stop asks a process to stop and waits until it has.
func stop(r *rig.Rig, name string) error {
	code, err := r.Terminate(name)
	if err == nil && code != 0 {
		err = fmt.Errorf("%s stopped with exit code %d", name, code)
	}
	return err
}

func main() { rig.Main(measureAll) }

func measureAll(ctx context.Context) error {
	if *tdengine != "" {
		return compareAll(ctx)
	}
	if *badLinks > 0 {
		return measureBadLinks(ctx)
	}

	fmt.Printf("%-22s %10s %10s %10s\n", "fault", "median", "worst", "before")
	for _, f := range faults {
		if !strings.Contains(f.name, *only) {
			continue
		}
		var after, before []time.Duration
		for range *rounds {
			a, b, err := measure(ctx, f)
			if err != nil {
				return fmt.Errorf("%s: %w", f.name, err)
			}
			after, before = append(after, a), append(before, b)
		}
		slices.Sort(after)
		slices.Sort(before)
		median := after[len(after)/2]
		fmt.Printf("%-22s %10s %10s %10s\n", f.name, ms(median), ms(after[len(after)-1]), ms(before[len(before)/2]))
	}
	return nil
}

func ms(d time.Duration) string { return fmt.Sprintf("%.1f ms", float64(d.Microseconds())/1000) }

// measure runs one fault on a fresh cluster.
func measure(ctx context.Context, f fault) (after, before time.Duration, err error) {
	options := rig.Options{Bin: *bin, Disks: strings.Contains(f.name, "disk"), LogsOnDisk: *logs}
	err = withPair(ctx, f.name, options, func(r *rig.Rig, master, other string) error {
		after, before, err = watch(ctx, r, f, master, other)
		return err
	})
	return after, before, err
}

// withPair calls do with a fresh cluster that is in sync, and has a table for each writer.
func withPair(ctx context.Context, name string, options rig.Options, do func(r *rig.Rig, master, other string) error) (err error) {
	dir, err := os.MkdirTemp("", "faults")
	if err != nil {
		return err
	}
	if *keep {
		fmt.Fprintln(os.Stderr, name, "in", dir)
	} else {
		defer os.RemoveAll(dir)
	}
	r, err := rig.New(dir, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	up, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var statements []string
	for _, table := range []string{bothTable, masterTable, otherTable} {
		statements = append(statements, "CREATE TABLE "+table+" (ts TIMESTAMP, v BIGINT)")
	}
	if err := sender.Prepare(up, r, 1, statements...); err != nil {
		return err
	}
	master, other, err := sender.Leader(up, r, 1)
	if err != nil {
		return err
	}
	return do(r, master, other)
}

// watch writes while it injects f, and returns the longest gaps after and before the fault.
func watch(ctx context.Context, r *rig.Rig, f fault, master, other string) (after, before time.Duration, err error) {
	w := &writer{table: bothTable, hosts: []string{master, other}}
	ctx, cancel := context.WithCancel(ctx)
	var done sync.WaitGroup
	done.Go(func() { w.run(ctx, r) })
	time.Sleep(2*time.Second + *window) // two seconds to warm up
	event := time.Now()
	err = f.inject(r, master, other)
	time.Sleep(*window)
	end := time.Now()
	cancel()
	done.Wait()
	return w.longest(event, end), w.longest(event.Add(-*window), event), err
}

// The tables of the writers, named after the hosts that each writer uses.
const bothTable, masterTable, otherTable = "d.via_both", "d.via_master", "d.via_other"

// writer inserts one row after another, with v counting from 0. After a failure it sends the same
// row to the next of its hosts.
type writer struct {
	table string
	hosts []string
	pause time.Duration // after each attempt
	acked []time.Time
}

func (w *writer) run(ctx context.Context, r *rig.Rig) {
	c := &http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: 2,
		DialContext:         (&net.Dialer{Timeout: *attempt}).DialContext,
	}}
	for i, host := int64(0), 0; ctx.Err() == nil; time.Sleep(w.pause) {
		statement := fmt.Sprintf("INSERT INTO %s VALUES (%d, %d)", w.table, 1_700_000_000_000+i, i)
		try, cancel := context.WithTimeout(ctx, *attempt)
		body, err := r.Post(try, c, w.hosts[host%len(w.hosts)], statement)
		cancel()
		if err == nil && rig.Succeeded(body) {
			w.acked = append(w.acked, time.Now())
			i++
			continue
		}
		host++
	}
}

// longest returns the longest time without an acknowledgement between from and to.
func (w *writer) longest(from, to time.Time) time.Duration {
	last, gap := from, time.Duration(0)
	for _, t := range w.acked {
		if t.After(from) && t.Before(to) {
			gap = max(gap, t.Sub(last))
			last = t
		}
	}
	return max(gap, to.Sub(last))
}
