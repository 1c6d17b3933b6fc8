// Command line measures failovers with the arbitrator behind a slow and lossy line.
//
// Each trial has its own cluster, in which the master fails once. A client of the other host writes
// to all vgroups with each statement. The trials mostly wait, so several run at a time.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	bin      = flag.String("bin", "bin", "directory of tnode and tarbitrator")
	vgroups  = flag.Int("vgroups", 16, "vgroups of the database")
	trials   = flag.Int("trials", 20, "number of failovers")
	parallel = flag.Int("parallel", 5, "trials that run at a time")
	rtt      = flag.Duration("rtt", 500*time.Millisecond, "round-trip time of the line")
	kbits    = flag.Int("kbits", 64, "bandwidth in each direction, in kbit/s")
	loss     = flag.Float64("loss", 0.1, "fraction of the packets lost in each direction")
	freeze   = flag.Bool("freeze", false, "freeze the master instead of killing it")
	window   = flag.Duration("window", 30*time.Second, "time on the line before the failure, and after it")
)

const (
	setUpTimeout    = 3 * time.Minute
	tablesPerVgroup = 4
)

// result is the outcome of one trial.
type result struct {
	waits   []time.Duration // of each statement after the failure
	deposed bool            // the survivor lost the leadership of a group
}

func main() {
	rig.Main(func(ctx context.Context) error {
		results := make([]result, *trials)
		running, ctx := errgroup.WithContext(ctx)
		running.SetLimit(*parallel)
		for i := range results {
			running.Go(func() error { return results[i].measure(ctx) })
		}
		if err := running.Wait(); err != nil {
			return err
		}
		report(results)
		return nil
	})
}

func (res *result) measure(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, setUpTimeout+2**window)
	defer cancel()
	dir, err := os.MkdirTemp("", "line")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	r, err := rig.New(dir, rig.Options{Bin: *bin})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if err := prepare(ctx, r); err != nil {
		return err
	}
	master, survivor, fail := rig.A, rig.B, r.Kill
	if countLogged(r, rig.B, "became leader") > countLogged(r, rig.B, "lost leadership") {
		master, survivor = survivor, master
	}
	if *freeze {
		fail = r.Freeze
	}
	before, failedAt := countLogged(r, survivor, "lost leadership"), time.Now()
	if err := fail(master); err != nil {
		return err
	}
	for began := failedAt; began.Sub(failedAt) < *window || len(res.waits) < 2; began = time.Now() {
		if err := r.SQL(ctx, survivor, insert("")); err != nil {
			return err
		}
		res.waits = append(res.waits, time.Since(began))
	}
	res.deposed = countLogged(r, survivor, "lost leadership") > before
	return nil
}

// prepare creates the cluster and its tables, degrades the line, and lets the hosts measure it.
func prepare(ctx context.Context, r *rig.Rig) error {
	if err := r.Up(ctx); err != nil {
		return err
	}
	for _, statement := range []string{
		fmt.Sprintf("CREATE DATABASE IF NOT EXISTS d REPLICA 2 VGROUPS %d", *vgroups),
		"CREATE STABLE IF NOT EXISTS d.s (ts TIMESTAMP, v INT) TAGS (k INT)",
		insert("USING d.s TAGS (1)"),
	} {
		if err := r.SQL(ctx, rig.B, statement); err != nil {
			return err
		}
	}
	line, arbitrator := rig.Line{Delay: *rtt / 2, Kbits: *kbits, Loss: *loss}, []string{rig.Arbitrator}
	return errors.Join(r.Degrade(rig.A, arbitrator, line), r.Degrade(rig.B, arbitrator, line),
		r.Degrade(rig.Arbitrator, []string{rig.A, rig.B}, line), loop.Pause(ctx, *window))
}

// insert returns a statement that writes a row to every table.
func insert(using string) string {
	var rows strings.Builder
	for i := range tablesPerVgroup * *vgroups {
		fmt.Fprintf(&rows, " d.t%d %s VALUES (NOW, 1)", i, using)
	}
	return "INSERT INTO" + rows.String()
}

func countLogged(r *rig.Rig, host, message string) int {
	log, _ := os.ReadFile(r.Log(host)) // Up has read it before
	return strings.Count(string(log), `msg="`+message+`"`)
}

func report(results []result) {
	var first, later []time.Duration
	deposed := 0
	for _, res := range results {
		first, later = append(first, res.waits[0]), append(later, res.waits[1:]...)
		if res.deposed {
			deposed++
		}
	}
	printWaits("failover", first)
	printWaits("later writes", later)
	fmt.Printf("the survivor lost a leadership in %d of %d trials\n", deposed, len(results))
}

func printWaits(name string, waits []time.Duration) {
	slices.Sort(waits)
	n := len(waits)
	fmt.Printf("%-12s  median %.1f s, p90 %.1f s, max %.1f s\n",
		name, waits[n/2].Seconds(), waits[(n-1)*9/10].Seconds(), waits[n-1].Seconds())
}
