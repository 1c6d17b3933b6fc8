package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// twoPairRun is a run of two pairs with pipes in both directions. They have three databases:
//
//	d  rows with known outcomes: each side's tables of numbered rows, and the shared tables of a journal
//	x  random statements on the same names on both sides; checked only by comparing checksums
//	e  written only in the east, with its own pipes; any row shipped back from the west is an echo
type twoPairRun struct {
	sides    [2]*side
	random   *rand.Rand
	journals []*journal // of the last rounds, oldest first
	stats    twoPairStats
	pauseDDL atomic.Bool

	transcript *os.File // the statements that users sent, for debugging a failure
}

// side is one of the two pairs, or a cluster of a hubRun.
type side struct {
	*cluster
	name string
	// pipe and echoPipe lead to the other side.
	pipe, echoPipe string
}

// twoPairStats counts what a run has exercised.
type twoPairStats struct {
	rounds, partitions, outages int
	truncations                 int   // WAL truncations that streams detected
	resynced                    int64 // rows delivered by resyncs
	rows, contested             int   // rows in journals, and those changed on both sides
	nonInserts                  int64 // acknowledged statements other than INSERT
	filtered                    bool  // the west was seen to filter out rows that came from the east
}

var pipedDatabases = []string{"d", "x", "e"}

// walRetentionKB is the amount of WAL retained for the other side. It is more than a round writes,
// not counting the ballast.
const walRetentionKB = 2048

func runTwoPairs(ctx context.Context, workDir string) (err error) {
	j := &twoPairRun{random: rand.New(rand.NewPCG(seed, 0))}
	if err := os.MkdirAll(workDir, 0o700); err != nil {
		return err
	}
	if j.transcript, err = os.Create(filepath.Join(workDir, "statements.log")); err != nil {
		return err
	}
	defer j.transcript.Close()
	for i, name := range []string{"east", "west"} {
		var r *rig.Rig
		r, err = rig.New(filepath.Join(workDir, name), rig.Options{Bin: *bin, Disks: true, Config: []string{shortWALRetention, "dropGrace 20s"}})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, r.Close()) }()
		j.sides[i] = &side{&cluster{Rig: r, workDir: filepath.Join(workDir, name), random: j.random, kinds: map[string]int{}}, name, name, name + "_echo"}
	}
	if err := j.join(ctx); err != nil {
		return err
	}
	defer j.summary()
	for began := time.Now(); time.Since(began) < *length || *length == 0 && j.stats.rounds < *rounds; j.stats.rounds++ {
		if err := j.round(ctx, j.stats.rounds); err != nil {
			return fmt.Errorf("round %d: %w", j.stats.rounds, err)
		}
	}
	if p := j.stats; p.contested == 0 || p.nonInserts == 0 || p.resynced == 0 || !p.filtered {
		return errors.New("vacuous: want rows written by both sides, table changes, a filtered echo, and rows resynced after a WAL truncation")
	}
	return nil
}

// both runs do for the two sides concurrently.
func (j *twoPairRun) both(do func(i int, s *side) error) error {
	var errs [2]error
	var all sync.WaitGroup
	for i, s := range j.sides {
		all.Go(func() {
			if err := do(i, s); err != nil {
				errs[i] = fmt.Errorf("%s: %w", s.name, err)
			}
		})
	}
	all.Wait()
	return errors.Join(errs[:]...)
}

func (j *twoPairRun) join(ctx context.Context) error {
	if err := rig.Connect(j.sides[0].Rig, j.sides[1].Rig); err != nil {
		return err
	}
	if err := j.both(func(i int, s *side) error { return s.prepare(ctx, i) }); err != nil {
		return err
	}
	err := j.both(func(i int, s *side) error {
		const create = "CREATE PIPE %s WITH SOURCE ('source.databases'='%s') WITH SINK ('sink.node-urls'='%s,%s', 'sink.password'='%s')"
		a, b := j.sides[1-i].EndPoint(rig.A), j.sides[1-i].EndPoint(rig.B)
		return s.exec(ctx, fmt.Sprintf(create, s.pipe, "d,x", a, b, rig.Password), fmt.Sprintf(create, s.echoPipe, "e", a, b, rig.Password))
	})
	if err != nil {
		return err
	}
	return j.awaitIdle(ctx)
}

// prepare starts side i. The two sides have different numbers of vgroups.
func (s *side) prepare(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	if err := s.Up(ctx); err != nil {
		return err
	}
	statements := []string{
		fmt.Sprintf(createReplicated+" WAL_RETENTION_SIZE %d", "d", 2+i, walRetentionKB),
		fmt.Sprintf(createReplicated, "x", 2-i),
		fmt.Sprintf(createReplicated, "e", 1),
		"CREATE STABLE d.ballast" + rig.BulkColumns + " TAGS (n INT)",
	}
	tables := [2][]string{{"d.east0", "d.east1", "e.east"}, {"d.west0", "d.west1"}}[i]
	s.load = newLoad(s.endPoints(pair{}.serving()), len(tables), clientDelays{row: 200 * time.Millisecond})
	for n, name := range tables {
		s.load.writers[n].table = name
		statements = append(statements, fmt.Sprintf("CREATE TABLE %s (ts TIMESTAMP, v BIGINT, padding VARCHAR(%d))", name, len(padding)))
	}
	return s.exec(ctx, statements...)
}

// exec runs statements that must succeed. The side must be healthy.
func (s *side) exec(ctx context.Context, statements ...string) error {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	for _, statement := range statements {
		if err := s.SQL(ctx, rig.A, statement); err != nil {
			return err
		}
	}
	return nil
}

// queryWithRetry retries a query until it succeeds or recoveryTimeout passes.
func (s *side) queryWithRetry(ctx context.Context, statement string) (rows []row, err error) {
	err = await(ctx, recoveryTimeout, func() error {
		rows, err = query(ctx, s.load.longTimeoutClient(), s.EndPoint(rig.A), statement)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", statement, err)
	}
	return rows, nil
}

// journalsKept is the number of rounds for which shared rows are kept and rechecked.
const journalsKept = 3

// nextJournal creates the super table of round n on both sides concurrently. Once there are
// journalsKept journals, it first drops the oldest on one side.
func (j *twoPairRun) nextJournal(ctx context.Context, n int) (*journal, error) {
	if len(j.journals) == journalsKept {
		if err := j.sides[n%2].exec(ctx, "DROP STABLE IF EXISTS d."+j.journals[0].stable); err != nil {
			return nil, err
		}
		j.journals = j.journals[1:]
	}
	next := &journal{stable: fmt.Sprintf("round%d", n), began: time.Now()}
	j.journals = append(j.journals, next)
	return next, j.both(func(_ int, s *side) error {
		return s.exec(ctx, "CREATE STABLE IF NOT EXISTS d."+next.stable+" (ts TIMESTAMP, v BIGINT) TAGS (n INT)")
	})
}

func (j *twoPairRun) round(ctx context.Context, n int) error {
	shared, err := j.nextJournal(ctx, n)
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	var all sync.WaitGroup
	for i, s := range j.sides {
		all.Go(func() { s.load.run(running, false) })
		for _, h := range activities {
			u := &user{side: i, load: s.load, journal: shared, transcript: j.transcript, random: rand.New(rand.NewPCG(j.random.Uint64(), 0))}
			all.Go(func() { u.run(running, h, &j.pauseDDL) })
		}
	}
	all.Go(func() { j.watchForEcho(running) })
	if err = j.injectFaults(ctx, n); err == nil {
		err = j.both(func(_ int, s *side) error { return errors.Join(s.checkAlive(), s.awaitWrites(ctx)) })
	}
	stop()
	all.Wait()
	healed := time.Now()
	if err = errors.Join(err, j.sides[0].load.violation(), j.sides[1].load.violation()); err == nil {
		err = j.check(ctx)
	}
	if err == nil {
		fmt.Printf("round %d: equal and checked %.1f s after the last write; %s\n", n, time.Since(healed).Seconds(), j.footprint())
	}
	return errors.Join(err, ctx.Err())
}

// footprint describes the highest memory and disk usage of any data host.
func (j *twoPairRun) footprint() string {
	var memory uint64
	var disk int64
	for _, s := range j.sides {
		for _, host := range (pair{}).serving() {
			resident, errMemory := s.ResidentBytes(host)
			used, errDisk := s.DiskUsed(host)
			if err := errors.Join(errMemory, errDisk); err != nil {
				return err.Error()
			}
			memory, disk = max(memory, resident), max(disk, used)
		}
	}
	return fmt.Sprintf("a host has at most %d MiB in memory, %d MiB on disk", memory>>20, disk>>20)
}

func (j *twoPairRun) summary() {
	p := j.stats
	for _, s := range j.sides {
		fmt.Printf("%s: %d faults of %d kinds, %d numbered rows\n", s.name, s.faults, len(s.kinds), s.load.acknowledged())
	}
	fmt.Printf("%d rounds, %d partitions between the sides, %d outages beyond WAL retention, %d WAL truncations, %d rows resynced; %d shared rows, %d of them changed on both sides; %d DDL or DELETE statements\n",
		p.rounds, p.partitions, p.outages, p.truncations, p.resynced, p.rows, p.contested, p.nonInserts)
}
