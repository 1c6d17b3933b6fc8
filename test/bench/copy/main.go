// Command copy measures statement latency while a host that was offline for longer than the WAL is
// retained receives a snapshot. It runs real processes in network namespaces, under a moderate
// open-loop load that is typical of industrial plants.
//
// Each round has four phases: both hosts in sync, one host down, the snapshot transfer, and in sync
// again. The result is the third phase's p99. In production each machine has its own CPUs and
// disk, so writers are affected only by the transfer's cost to the sender and the network. The
// receiving host therefore gets a dedicated CPU here. All disks are in memory, because the disks of
// virtual machines stall for longer than anything measured here.
// With -disk the sender writes to the real disk.
//
// A snapshot omits what the host already has, so all data is replaced during the outage.
//
// With -missed the outage is shorter, and the host catches up from the WAL.
//
// With -move there is no outage. A third host joins, and each vgroup moves a replica to it.
//
// With -background there is no snapshot. It measures the latency of the same statements while a
// background load writes at that rate and the stores compact their files.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/steady"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin        = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	rounds     = flag.Int("rounds", 3, "number of snapshot transfers; medians are reported")
	window     = flag.Duration("window", 15*time.Second, "how long to measure before, without the other host, and after")
	stateMB    = flag.Int("state", 1024, "size of the data, in MB")
	rate       = flag.Int("rate", 200, "statements per second")
	rows       = flag.Int("rows", 100, "rows of one statement")
	vgroups    = flag.Int("vgroups", 2, "vgroups of the database")
	missed     = flag.Int("missed", 0, "MB that the host misses and gets from the WAL; 0 means it gets a snapshot")
	background = flag.Int("background", 0, "MB/s of background writes to measure against, instead of a snapshot")
	bandwidth  = flag.Int("bandwidth", 0, "bandwidth of host B's link in Mbit/s; 0 means unlimited")
	disk       = flag.Bool("disk", false, "host A writes to this machine's disk instead of memory; implied by -background")
	move       = flag.Bool("move", false, "a third host joins, and a replica of each vgroup moves there")
	grow       = flag.Bool("grow", false, "add a third host and drop it again, with automatic balancing; takes 15 minutes")
	interval   = flag.Int("interval", 0, "balanceInterval with -grow, in seconds; zero: the default")
	keep       = flag.Bool("keep", false, "keep the logs")
)

func main() { rig.Main(run) }

func run(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "copy")
	if err != nil {
		return err
	}
	if *keep {
		fmt.Fprintln(os.Stderr, "logs in", dir)
	} else {
		defer os.RemoveAll(dir)
	}
	options := rig.Options{Bin: *bin, Disks: true, DiskMB: diskMB(), Memory: !*disk && *background == 0, Isolated: rig.B}
	if *missed == 0 {
		options.Config = []string{"walKeepForReplica 64KiB", "dropGrace 0"}
	}
	if *move || *grow {
		withThirdHost(&options)
	}
	r, err := rig.New(dir, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if *bandwidth > 0 {
		if err := r.LimitBandwidth(rig.B, *bandwidth); err != nil {
			return err
		}
	}
	if err := prepare(ctx, r); err != nil {
		return err
	}
	return measureAll(ctx, r)
}

func measureAll(ctx context.Context, r *rig.Rig) error {
	letSleep, err := rig.KeepAwake()
	if err != nil {
		return err
	}
	defer letSleep()
	steady.PrintHeader()
	if *background > 0 {
		return measureWithBackgroundLoad(ctx, r)
	}
	if *grow {
		return measureGrowth(ctx, r)
	}
	if *move {
		return measureMoves(ctx, r)
	}
	var copying []steady.Phase
	for range *rounds {
		one, err := measure(ctx, r)
		if err != nil {
			return err
		}
		one.print()
		copying = append(copying, one.during)
	}
	steady.PrintP99("a snapshot transfer", copying...)
	return nil
}

// diskMB returns a disk size that fits the uncompacted data, a snapshot of it, and the WAL.
func diskMB() int { return 6*(*stateMB+*missed) + 2048 }

// prepare starts a cluster with *stateMB of data on both hosts.
func prepare(ctx context.Context, r *rig.Rig) error {
	up, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	if err := steady.Prepare(up, r, *vgroups); err != nil {
		return err
	}
	for i := range tables {
		if err := r.SQL(up, rig.A, fmt.Sprintf("CREATE TABLE d.f%d (ts TIMESTAMP, s VARCHAR(%d))", i, fillBytes)); err != nil {
			return err
		}
	}
	begun := time.Now()
	if err := fill(up, r.EndPoint(rig.A), *stateMB<<20); err != nil {
		return err
	}
	fmt.Printf("%d MB of rows written in %.0f s\n", *stateMB, time.Since(begun).Seconds())
	if err := steady.AwaitSync(up, r, *vgroups); err != nil {
		return err
	}
	return awaitCompaction(up, r)
}

// awaitCompaction waits until the stores have flushed and compacted the data, that is, until the
// disk is nearly idle.
func awaitCompaction(ctx context.Context, r *rig.Rig) error {
	const pollInterval, idleBytes = 5 * time.Second, 2e6 // an idle cluster writes fewer bytes per interval
	before, err := rig.DiskWritten(filepath.Dir(r.Log(rig.A)))
	for err == nil {
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		var now uint64
		now, err = rig.DiskWritten(filepath.Dir(r.Log(rig.A)))
		if now-before < idleBytes {
			break
		}
		before = now
	}
	return err
}

// compactionDelay is the time that a store gets to flush and compact a bulk load.
const compactionDelay = 10 * time.Second

// round holds the phases before, during and after one snapshot transfer.
type round struct{ before, alone, during, after steady.Phase }

func measure(ctx context.Context, r *rig.Rig) (one round, err error) {
	l, err := steady.Start(ctx, r.EndPoint(rig.A), *rate, *rows)
	if err != nil {
		return one, err
	}
	defer l.Stop()
	time.Sleep(steady.SettleTime)
	if one.before, err = l.Watch(r, rig.AllMachines, func() error { return l.Wait(*window) }); err != nil {
		return one, err
	}
	if _, err := r.Terminate(rig.B); err != nil {
		return one, err
	}
	if err := writeMissedRows(ctx, r); err != nil {
		return one, err
	}
	time.Sleep(compactionDelay + steady.SettleTime)
	if one.alone, err = l.Watch(r, []string{rig.A, rig.Arbitrator}, func() error { return l.Wait(*window) }); err != nil {
		return one, err
	}
	was, err := snapshotsInstalled(r)
	if err != nil {
		return one, err
	}
	if err := r.Start(rig.B); err != nil {
		return one, err
	}
	one.during, err = l.Watch(r, rig.AllMachines, func() error {
		if *missed > 0 {
			return steady.AwaitSync(ctx, r, *vgroups)
		}
		return l.Until(func() (bool, error) {
			n, err := snapshotsInstalled(r)
			return n >= was+*vgroups, err
		})
	})
	if err != nil {
		return one, err
	}
	if err := steady.AwaitSync(ctx, r, *vgroups); err != nil {
		return one, err
	}
	one.after, err = l.Watch(r, rig.AllMachines, func() error { return l.Wait(*window) })
	return one, err
}

// writeMissedRows writes the rows that B must fetch. Without -missed, they replace all data.
func writeMissedRows(ctx context.Context, r *rig.Rig) error {
	if *missed > 0 {
		return fill(ctx, r.EndPoint(rig.A), *missed<<20)
	}
	for i := range tables {
		if err := r.SQL(ctx, rig.A, fmt.Sprintf("DELETE FROM d.f%d", i)); err != nil {
			return err
		}
	}
	return fill(ctx, r.EndPoint(rig.A), *stateMB<<20)
}

// snapshotsInstalled returns the number of snapshots that B has installed so far.
func snapshotsInstalled(r *rig.Rig) (int, error) {
	log, err := os.ReadFile(r.Log(rig.B))
	return strings.Count(string(log), "snapshot installed"), err
}

func (o round) print() {
	o.before.Print("in sync")
	o.alone.Print("b away")
	o.during.Print("copy")
	o.after.Print("after")
	fmt.Printf("%-9s %.1f MB/s\n", "", float64(cmp.Or(*missed, *stateMB))*1.048576/o.during.Took.Seconds())
}
