package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/test/rig"
)

// One in roundsPerOutage rounds starts with a long outage. In the other rounds, no resync can hide
// rows that normal shipping loses.
const stayEvery = 3

// injectFaults injects and heals the faults of round n.
func (j *joined) disturb(ctx context.Context, n int) error {
	var err error
	if n == 0 {
		err = j.firstStay(ctx)
	} else if n%stayEvery == 0 {
		err = j.stay(ctx, j.random.IntN(2) == 0, cutAfter)
	}
	for i := 0; i < *hurts && err == nil; i++ {
		err = errors.Join(j.hurt(ctx), ctx.Err())
	}
	return err
}

// partition lists, for each side, the hosts whose packets do not reach the other side.
type rift [2][]string

var (
	wholeRift = rift{{rig.A, rig.B}, {rig.A, rig.B}}
	rifts     = []rift{wholeRift, wholeRift, {{rig.A, rig.B}, nil}, {nil, {rig.A, rig.B}}, {{rig.A}, {rig.B}}, {{rig.B}, nil}, {nil, {rig.A}}}
)

func (j *joined) part(r rift) error {
	return j.both(func(i int, s *side) error { return s.CutRoutes(r[i]...) })
}

// injectAndHeal injects a fault on one or both sides, sometimes with a partition between them. It
// heals them in random order.
func (j *joined) hurt(ctx context.Context) error {
	var heals []func() error
	if j.random.IntN(3) == 0 {
		r := draw(j.random, rifts)
		say("partition: %v of the east and %v of the west cannot reach the other side", r[0], r[1])
		if err := j.part(r); err != nil {
			return err
		}
		j.proved.between++
		heals = append(heals, func() error { return j.part(rift{}) })
	}
	for _, s := range draw(j.random, [][]*side{j.sides[:1], j.sides[1:], j.sides[:]}) {
		heal, err := s.strike()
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
func (s *side) strike() (heal func() error, err error) {
	kinds := chosen(pairFaults(), *only)
	if len(kinds) == 0 {
		return nil, fmt.Errorf("no fault is called %q", *only)
	}
	if err := s.alive(); err != nil {
		return nil, err
	}
	f := draw(s.random, draw(s.random, kinds))
	say("%s: %s", s.name, f)
	s.faults++
	s.kinds[f.kind]++
	return f.do(s.cluster)
}

// checkAlive detects a process that exited unexpectedly, before healing a fault restarts it.
func (s *side) alive() error {
	for _, name := range rig.Everybody {
		if !s.Running(name) {
			return fmt.Errorf("%s exited unexpectedly: see %s", name, s.Log(name))
		}
	}
	return nil
}
