package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/tarbitrator/tarbitrator/test/rig"
)

// cluster is a cluster of processes with those who use it.
type cluster struct {
	*rig.Rig
	workDir   string
	random    *rand.Rand
	load      *load
	registers *registers
	faults    int
	kinds     map[string]int
	checked   int // operations in the history when it was checked last
}

// shortLog makes a host that was away for a moment need a copy of the data
// rather than the log.
const shortLog = "walKeepForReplica 64KiB"

func run(ctx context.Context) (err error) {
	workDir := *dir
	if workDir == "" {
		if workDir, err = os.MkdirTemp("", "chaos"); err != nil {
			return err
		}
		defer func() {
			if err == nil {
				err = os.RemoveAll(workDir)
			}
		}()
	}
	fmt.Printf("seed %d, logs in %s\n", *seed, workDir)
	r, err := rig.New(workDir, rig.Options{Bin: *bin, Disks: true, Config: []string{shortLog, "dropGrace 1s"}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	up, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := r.Up(up); err != nil {
		return err
	}
	cl, err := newCluster(up, r, workDir)
	if err != nil {
		return err
	}
	return cl.run(ctx)
}

const database = "CREATE DATABASE d REPLICA 2 VGROUPS 2"

func newCluster(ctx context.Context, r *rig.Rig, workDir string) (*cluster, error) {
	hosts := []string{r.EndPoint(rig.A), r.EndPoint(rig.B)}
	cl := &cluster{Rig: r, workDir: workDir, random: rand.New(rand.NewPCG(*seed, 0)), kinds: map[string]int{}}
	cl.load = newLoad(hosts, *writers)
	cl.registers = newRegisters(hosts, *keys, *clients, cl.random, cl.load)
	if err := r.SQL(ctx, rig.A, database); err != nil {
		return nil, err
	}
	for i := range *writers {
		if err := r.SQL(ctx, rig.A, fmt.Sprintf("CREATE TABLE %s (ts TIMESTAMP, v BIGINT, padding VARCHAR(%d))", table(i), len(padding))); err != nil {
			return nil, err
		}
	}
	return cl, cl.registers.prepare(ctx, r)
}

// run hurts, heals and checks, round after round.
func (cl *cluster) run(ctx context.Context) error {
	kinds := chosen(*only)
	if len(kinds) == 0 {
		return fmt.Errorf("no fault is called %q", *only)
	}
	began := time.Now()
	for n := 0; cl.goesOn(n, time.Since(began)); n++ {
		if err := cl.round(ctx, n, kinds); err != nil {
			return fmt.Errorf("round %d: %w", n, err)
		}
	}
	if err := cl.registers.readAll(healWithin); err != nil {
		return err
	}
	err := cl.checkHistory()
	cl.load.printErrors()
	cl.summary()
	if err == nil && *length > 0 && *only == "" {
		err = cl.vacuous()
	}
	return err
}

// goesOn says whether another round follows n rounds in so long a time. A run of
// a given length takes up to thrice as long on a machine that is too busy to
// prove enough in it.
func (cl *cluster) goesOn(n int, took time.Duration) bool {
	if *length == 0 {
		return n < *rounds
	}
	return took < *length || *only == "" && cl.vacuous() != nil && took < 3**length
}

func (cl *cluster) round(ctx context.Context, n int, kinds [][]fault) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	var all sync.WaitGroup
	all.Go(func() { cl.load.run(running, *ddl) })
	all.Go(func() { cl.registers.run(running) })
	var names []string
	var err error
	for range *hurts {
		// Every kind in turn, whatever the seed.
		f := cl.draw(kinds[cl.faults%len(kinds)])
		names = append(names, strings.TrimSpace(f.kind+" "+f.name))
		if err = cl.hurt(ctx, f); err != nil {
			err = fmt.Errorf("%s: %w", strings.Join(names, ", "), err)
			break
		}
	}
	if err == nil {
		err = cl.writesAgain(ctx)
	}
	stop()
	all.Wait()
	if err = errors.Join(err, cl.load.violation()); err == nil {
		err = cl.check(ctx)
	}
	if err != nil || len(cl.registers.history()) > 2*cl.checked {
		err = errors.Join(err, cl.checkHistory())
	}
	fmt.Printf("round %d: %s: %d rows, longest wait %.1f s\n", n, strings.Join(names, ", "), cl.load.acknowledged(), cl.load.longestWait().Seconds())
	return errors.Join(err, ctx.Err())
}

func (cl *cluster) draw(faults []fault) fault { return faults[cl.random.IntN(len(faults))] }

// hurt does one fault, waits a while, heals it, and waits a while.
func (cl *cluster) hurt(ctx context.Context, f fault) error {
	heal, err := f.do(cl)
	if err != nil {
		return err
	}
	cl.faults++
	cl.kinds[f.kind]++
	cl.pause(ctx, 2500*time.Millisecond)
	if err := heal(); err != nil {
		return fmt.Errorf("heal: %w", err)
	}
	cl.pause(ctx, 1500*time.Millisecond)
	return nil
}

// pause waits for some time up to most, often a short one.
func (cl *cluster) pause(ctx context.Context, most time.Duration) {
	x := cl.random.Float64()
	select {
	case <-time.After(time.Duration(x * x * float64(most))):
	case <-ctx.Done():
	}
}

// The checker gets about so many operations at once, and may think about them so long.
const (
	decideAtOnce = 1000
	decideWithin = 5 * time.Minute
)

// checkHistory checks everything that clients have learnt so far.
func (cl *cluster) checkHistory() error {
	history := cl.registers.history()
	cl.checked = len(history)
	err := linearizable(history, decideAtOnce, decideWithin)
	var violation *notLinearizable
	if errors.As(err, &violation) {
		picture := filepath.Join(cl.workDir, fmt.Sprintf("register%d.html", violation.key))
		err = errors.Join(err, porcupine.VisualizePath(register, violation.info, picture), fmt.Errorf("see %s", picture))
	}
	return err
}

// A run that has done less has proved little.
const (
	leastCompleted = 5000
	leastUnknown   = 100
	leastFaults    = 25
	leastKinds     = 6
)

func (cl *cluster) vacuous() error {
	c := cl.registers.counts()
	if c.completed < leastCompleted || c.unknownWrites < leastUnknown || cl.faults < leastFaults || len(cl.kinds) < leastKinds {
		return fmt.Errorf("vacuous: wanted at least %d completed operations, %d writes of unknown outcome, %d faults of %d kinds",
			leastCompleted, leastUnknown, leastFaults, leastKinds)
	}
	return nil
}

// summary prints what was done.
func (cl *cluster) summary() {
	c := cl.registers.counts()
	fmt.Printf("%d operations completed on %d registers by %d clients, %d writes and %d reads of unknown outcome, %d refused; %d faults of %d kinds; %d rows\n",
		c.completed, *keys, *clients, c.unknownWrites, c.unknownReads, c.refused, cl.faults, len(cl.kinds), cl.load.acknowledged())
}
