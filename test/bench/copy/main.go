// Command copy measures how long statements take while a host that was away for
// longer than the log is kept gets a copy of the data: real processes in network
// namespaces, a moderate load that does not wait for answers, as plants make it.
//
// Each round measures four times: both hosts in sync, one of them down, during
// the copy, and in sync again. The gate compares the third with the first and the
// last. In the field each machine has processors and a disk of its own, and who waits
// for a write feels what the copy does to the other host and the wire. So here the
// host that gets the copy has one of the processors for itself, and all disks are in
// memory: those of virtual machines stall by themselves, for longer than anything
// that is measured here. With -disk the other host writes to the real one.
//
// With -missed the host was away for less: it gets what it lacks from the log.
//
// With -move nobody was away: a third host joins, and each vgroup moves a replica there.
//
// With -beside there is no copy: it measures how long the same statements take
// while that much is written beside them, and the stores merge their tables.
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
	"github.com/tarbitrator/tarbitrator/test/rig"
)

var (
	bin      = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	rounds   = flag.Int("rounds", 3, "copies; medians are reported")
	window   = flag.Duration("window", 15*time.Second, "how long to measure before, without the other host, and after")
	stateMB  = flag.Int("state", 1024, "size of the data, in MB")
	rate     = flag.Int("rate", 200, "statements per second")
	rows     = flag.Int("rows", 100, "rows of one statement")
	vgroups  = flag.Int("vgroups", 2, "vgroups of the database")
	missed   = flag.Int("missed", 0, "MB that the host misses and gets from the log, not as a copy; zero: it gets a copy")
	beside   = flag.Int("beside", 0, "MB/s that are written beside; there is no copy then")
	wire     = flag.Int("wire", 0, "Mbit/s of that host's cable; zero: as fast as it goes")
	disk     = flag.Bool("disk", false, "host A writes to this machine's disk, not to memory; so it does with -beside")
	move     = flag.Bool("move", false, "a third host joins, and a replica of each vgroup moves there")
	grow     = flag.Bool("grow", false, "a third host is added, and dropped again; the cluster moves what it likes, which takes a quarter of an hour")
	interval = flag.Int("interval", 0, "balanceInterval with -grow, in seconds; zero: the default")
	keep     = flag.Bool("keep", false, "keep the logs")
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
	options := rig.Options{Bin: *bin, Disks: true, DiskMB: diskMB(), Memory: !*disk && *beside == 0, Apart: rig.B}
	if *missed == 0 {
		options.Config = []string{"walKeepForReplica 64KiB"}
	}
	if *move || *grow {
		if err := withThirdHost(&options, dir); err != nil {
			return err
		}
	}
	r, err := rig.New(dir, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if *wire > 0 {
		if err := r.Slow(rig.B, *wire); err != nil {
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
	steady.PrintHead()
	if *beside > 0 {
		return measureBeside(ctx, r)
	}
	if *grow {
		return measureGrowth(ctx, r)
	}
	if *move {
		return measureMoves(ctx, r)
	}
	var all []round
	for range *rounds {
		one, err := measure(ctx, r)
		if err != nil {
			return err
		}
		one.print()
		all = append(all, one)
	}
	return judge(all)
}

// diskMB is room for the data before it is compacted, a copy of it, and the logs.
func diskMB() int { return 6*(*stateMB+*missed) + 2048 }

// prepare makes a cluster with so much data on both hosts.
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
	if err := steady.InSync(up, r, *vgroups); err != nil {
		return err
	}
	return digested(up, r)
}

// digested waits until the stores have put what was written where it stays.
func digested(ctx context.Context, r *rig.Rig) error {
	const look, little = 5 * time.Second, 2e6 // bytes that are written in that time anyway
	before, err := rig.DiskWritten(filepath.Dir(r.Log(rig.A)))
	for err == nil {
		select {
		case <-time.After(look):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		var now uint64
		now, err = rig.DiskWritten(filepath.Dir(r.Log(rig.A)))
		if now-before < little {
			break
		}
		before = now
	}
	return err
}

// digest is how long a store has to put away what was written at once.
const digest = 10 * time.Second

// round is one copy and what came before and after.
type round struct{ before, alone, during, after steady.Phase }

func measure(ctx context.Context, r *rig.Rig) (one round, err error) {
	l, err := steady.Start(ctx, r.EndPoint(rig.A), *rate, *rows)
	if err != nil {
		return one, err
	}
	defer l.Stop()
	time.Sleep(steady.Settle)
	if one.before, err = l.Watch(r, rig.Everybody, func() error { return l.During(*window) }); err != nil {
		return one, err
	}
	if _, err := r.Terminate(rig.B); err != nil {
		return one, err
	}
	if *missed > 0 {
		if err := fill(ctx, r.EndPoint(rig.A), *missed<<20); err != nil {
			return one, err
		}
		time.Sleep(digest)
	}
	time.Sleep(steady.Settle)
	if one.alone, err = l.Watch(r, []string{rig.A, rig.Arbitrator}, func() error { return l.During(*window) }); err != nil {
		return one, err
	}
	was, err := installed(r)
	if err != nil {
		return one, err
	}
	if err := r.Start(rig.B); err != nil {
		return one, err
	}
	one.during, err = l.Watch(r, rig.Everybody, func() error {
		if *missed > 0 {
			return steady.InSync(ctx, r, *vgroups)
		}
		return l.Until(func() (bool, error) {
			n, err := installed(r)
			return n >= was+*vgroups, err
		})
	})
	if err != nil {
		return one, err
	}
	if err := steady.InSync(ctx, r, *vgroups); err != nil {
		return one, err
	}
	one.after, err = l.Watch(r, rig.Everybody, func() error { return l.During(*window) })
	return one, err
}

// installed is how many copies B has taken so far.
func installed(r *rig.Rig) (int, error) {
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

func judge(all []round) error {
	var calm, copying []steady.Phase
	for _, o := range all {
		calm, copying = append(calm, o.before, o.after), append(copying, o.during)
	}
	return steady.Judge("a copy", copying, calm)
}
