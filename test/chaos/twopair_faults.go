package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// One in roundsPerOutage rounds starts with a long outage. In the other rounds, no resync can hide
// rows that normal shipping loses.
const roundsPerOutage = 3

// injectFaults injects and heals the faults of round n.
func (j *twoPairRun) injectFaults(ctx context.Context, n int) error {
	var err error
	if n == 0 {
		err = j.firstOutage(ctx)
	} else if n%roundsPerOutage == 0 {
		err = j.longOutage(ctx, j.random.IntN(2) == 0, truncationDelay)
	}
	for i := 0; i < *faultsPerRound && err == nil; i++ {
		err = errors.Join(j.injectAndHeal(ctx), ctx.Err())
	}
	return err
}

// partition lists, for each side, the hosts whose packets do not reach the other side.
type partition [2][]string

var (
	fullPartition = partition{{rig.A, rig.B}, {rig.A, rig.B}}
	partitions    = []partition{fullPartition, fullPartition, {{rig.A, rig.B}, nil}, {nil, {rig.A, rig.B}}, {{rig.A}, {rig.B}}, {{rig.B}, nil}, {nil, {rig.A}}}
)

func (j *twoPairRun) setPartition(r partition) error {
	return j.both(func(i int, s *side) error { return s.CutRoutes(r[i]...) })
}

// injectAndHeal injects a fault on one or both sides, sometimes with a partition between them. It
// heals them in random order.
func (j *twoPairRun) injectAndHeal(ctx context.Context) error {
	var heals []func() error
	if j.random.IntN(3) == 0 {
		r := pick(j.random, partitions)
		logf("partition: %v of the east and %v of the west cannot reach the other side", r[0], r[1])
		if err := j.setPartition(r); err != nil {
			return err
		}
		j.stats.partitions++
		heals = append(heals, func() error { return j.setPartition(partition{}) })
	}
	for _, s := range pick(j.random, [][]*side{j.sides[:1], j.sides[1:], j.sides[:]}) {
		heal, err := s.injectFault()
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		heals = append(heals, heal)
	}
	for _, i := range j.random.Perm(len(heals)) {
		j.sides[0].pause(ctx, 5*time.Second)
		if err := heals[i](); err != nil {
			return fmt.Errorf("heal: %w", err)
		}
	}
	j.sides[0].pause(ctx, 5*time.Second)
	return nil
}

// injectFault injects a fault of a random kind.
func (s *side) injectFault() (heal func() error, err error) {
	kinds := matchingFaults(pairFaults(), *only)
	if len(kinds) == 0 {
		return nil, fmt.Errorf("no fault is called %q", *only)
	}
	if err := s.checkAlive(); err != nil {
		return nil, err
	}
	f := pick(s.random, pick(s.random, kinds))
	logf("%s: %s", s.name, f)
	s.faults++
	s.kinds[f.kind]++
	return f.do(s.cluster)
}

// checkAlive detects a process that exited unexpectedly, before healing a fault restarts it.
func (s *side) checkAlive() error {
	for _, name := range rig.AllMachines {
		if name == rig.B && !s.isPair() {
			continue
		}
		if !s.Running(name) {
			return fmt.Errorf("%s exited unexpectedly: see %s", name, s.Log(name))
		}
	}
	return nil
}
