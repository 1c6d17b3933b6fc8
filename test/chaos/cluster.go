package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// cluster is a cluster of processes and its clients.
type cluster struct {
	*rig.Rig
	workDir   string
	random    *rand.Rand
	load      *load
	registers *registers
	faults    int
	kinds     map[string]int
	checked   int // length of the history at the last check

	stopClients func() // ends the clients of startClients and waits for them; idempotent
}

// scenario defines the faults of a run and the conditions that must hold afterwards.
type scenario interface {
	// injectFaults injects and heals the faults of round n, and returns a description of them.
	injectFaults(ctx context.Context, n int) (string, error)
	// check waits until the hosts hold exactly what was acknowledged.
	check(ctx context.Context) error
	// serving returns the data hosts that must respond.
	serving() []string
	// vacuous returns an error if the run has exercised too little to be meaningful.
	vacuous() error
	summary()
}

// setup is the initial configuration of a scenario.
type setup struct {
	hosts       []string
	vgroups     int // of each database
	delays      clientDelays
	config      []string
	keepsWAL    bool     // use the default instead of shortWALRetention
	diskMB      int      // zero: more than a run fills
	statements  []string // create what the scenario needs besides the common tables
	newScenario func(*cluster) scenario

	sites   map[string][]string                   // see rig.Options
	prepare func(context.Context, *rig.Rig) error // optional; runs before any database exists
}

// shortWALRetention makes a host that was briefly offline need a snapshot instead of the WAL.
const shortWALRetention = "walKeepForReplica 64KiB"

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
	fmt.Printf("seed %d, logs in %s\n", seed, workDir)
	if *twoPairs {
		return runTwoPairs(ctx, workDir)
	}
	if *hubSites > 0 {
		return runHub(ctx, workDir)
	}
	set := pairSetup
	switch {
	case *smallDisks:
		set = spaceSetup
	case *lasting:
		set = lastingSetup
	case *grow:
		set = growSetup()
	case *twoSites:
		set = sitesSetup()
	}
	config := append([]string{"dropGrace 1s"}, set.config...)
	if !set.keepsWAL {
		config = append(config, shortWALRetention)
	}
	r, err := rig.New(workDir, rig.Options{
		Bin: *bin, Disks: true, DiskMB: set.diskMB, Spares: len(set.hosts) > 2, Sites: set.sites,
		Config: config,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	up, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := r.Up(up); err != nil {
		return err
	}
	cl, err := newCluster(up, r, workDir, set)
	if err != nil {
		return err
	}
	return cl.run(ctx, set.newScenario(cl))
}

const createReplicated = "CREATE DATABASE %s REPLICA 2 VGROUPS %d"

// replicasOf returns the number of replicas of a database. With -sites the registers have four, so
// that a run has vgroups of both 1 + 1 and 2 + 2 replicas.
func replicasOf(database string) int {
	if *twoSites && database == registerDatabase {
		return 4
	}
	return 2
}

func newCluster(ctx context.Context, r *rig.Rig, workDir string, set setup) (*cluster, error) {
	if set.prepare != nil {
		if err := set.prepare(ctx, r); err != nil {
			return nil, err
		}
	}
	cl := &cluster{Rig: r, workDir: workDir, random: rand.New(rand.NewPCG(seed, 0)), kinds: map[string]int{}}
	hosts := cl.endPoints(set.hosts)
	cl.load = newLoad(hosts, *writers, set.delays)
	cl.registers = newRegisters(hosts, *keys, *clients, cl.random, cl.load)
	if err := r.SQL(ctx, rig.A, fmt.Sprintf(createReplicated, "d", set.vgroups)); err != nil {
		return nil, err
	}
	for i := range *writers {
		if err := r.SQL(ctx, rig.A, fmt.Sprintf("CREATE TABLE %s (ts TIMESTAMP, v BIGINT, padding VARCHAR(%d))", table(i), len(padding))); err != nil {
			return nil, err
		}
	}
	for _, statement := range set.statements {
		if err := r.SQL(ctx, rig.A, statement); err != nil {
			return nil, err
		}
	}
	return cl, cl.registers.prepare(ctx, r, set.vgroups)
}

func (cl *cluster) endPoints(names []string) (list []string) {
	for _, name := range names {
		list = append(list, cl.EndPoint(name))
	}
	return list
}

// run injects faults, heals them and checks the cluster, round after round.
func (cl *cluster) run(ctx context.Context, s scenario) error {
	defer s.summary()
	defer cl.load.printErrors()
	began := time.Now()
	for n := 0; shouldContinue(s, n, time.Since(began)); n++ {
		if err := cl.round(ctx, s, n); err != nil {
			return fmt.Errorf("round %d: %w", n, err)
		}
	}
	if err := cl.registers.readAll(cl.endPoints(s.serving()), recoveryTimeout); err != nil {
		return err
	}
	err := cl.checkHistory()
	if err == nil && *length > 0 && *only == "" {
		err = s.vacuous()
	}
	return err
}

// shouldContinue reports whether to run another round after n rounds and the given time. A timed
// run is extended to up to three times its length while it is still vacuous, as on a busy machine.
func shouldContinue(s scenario, n int, took time.Duration) bool {
	if *length == 0 {
		return n < *rounds
	}
	return took < *length || *only == "" && s.vacuous() != nil && took < 3**length
}

// startClients runs the common clients and the additional ones until stopClients is called.
func (cl *cluster) startClients(ctx context.Context, additional ...func(context.Context)) {
	running, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	all.Go(func() { cl.load.run(running, *ddl) })
	all.Go(func() { cl.registers.run(running) })
	for _, run := range additional {
		all.Go(func() { run(running) })
	}
	cl.stopClients = func() {
		stop()
		all.Wait()
	}
}

func (cl *cluster) round(ctx context.Context, s scenario, n int) error {
	cl.startClients(ctx)
	description, err := s.injectFaults(ctx, n)
	if err == nil {
		err = cl.awaitWrites(ctx)
	}
	cl.stopClients()
	if err = errors.Join(err, cl.load.violation()); err == nil {
		err = s.check(ctx)
	}
	if err != nil || len(cl.registers.history()) > 2*cl.checked {
		err = errors.Join(err, cl.checkHistory())
	}
	fmt.Printf("round %d: %s: %d rows, longest wait %.1f s\n", n, description, cl.load.acknowledged(), cl.load.longestWait().Seconds())
	return errors.Join(err, ctx.Err())
}

func pick[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }

// nextFault returns a random fault of the next kind. The kinds rotate regardless of the seed.
func (cl *cluster) nextFault(faults []fault) (fault, error) {
	kinds := matchingFaults(faults, *only)
	if len(kinds) == 0 {
		return fault{}, fmt.Errorf("no fault is called %q", *only)
	}
	return pick(cl.random, kinds[cl.faults%len(kinds)]), nil
}

// injectAndHeal injects one fault, pauses, heals it, and pauses again.
func (cl *cluster) injectAndHeal(ctx context.Context, f fault) error {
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

// pause sleeps for a random time up to limit, biased towards short times.
func (cl *cluster) pause(ctx context.Context, limit time.Duration) {
	x := cl.random.Float64()
	sleep(ctx, time.Duration(x*x*float64(limit)))
}

// The approximate number of operations in one call of the checker, and the time limit of a call.
const (
	checkerChunkSize = 1000
	checkerTimeout   = 5 * time.Minute
)

// checkHistory checks that all operations recorded so far are linearizable.
func (cl *cluster) checkHistory() error {
	history := cl.registers.history()
	cl.checked = len(history)
	err := linearizable(history, checkerChunkSize, checkerTimeout)
	var violation *notLinearizable
	if errors.As(err, &violation) {
		picture := filepath.Join(cl.workDir, fmt.Sprintf("register%d.html", violation.key))
		err = errors.Join(err, porcupine.VisualizePath(register, violation.info, picture), fmt.Errorf("see %s", picture))
	}
	return err
}

// summary prints the statistics of the run.
func (cl *cluster) summary() {
	c := cl.registers.counts()
	fmt.Printf("%d operations completed on %d registers by %d clients, %d writes and %d reads of unknown outcome, %d refused; %d faults of %d kinds; %d rows\n",
		c.completed, *keys, *clients, c.unknownWrites, c.unknownReads, c.refused, cl.faults, len(cl.kinds), cl.load.acknowledged())
	fmt.Printf("%d marked reads were answered without a master\n", cl.load.staleAnswers.Load())
}
