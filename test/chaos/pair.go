package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/rig"
)

// pair is the scenario with a fixed pair of data hosts under full load.
type pair struct{ *cluster }

var pairSetup = setup{
	hosts: pair{}.serving(), vgroups: 2,
	pace:  pace{register: 60 * time.Millisecond}, // keeps the history small enough to check
	begin: func(cl *cluster) scenario { return pair{cl} },
}

func (pair) serving() []string { return []string{rig.A, rig.B} }

func (p pair) disturb(ctx context.Context, _ int) (string, error) {
	var names []string
	for range *hurts {
		f, err := p.nextFault(pairFaults())
		if err == nil {
			names = append(names, f.String())
			err = p.hurt(ctx, f)
		}
		if err != nil {
			return strings.Join(names, ", "), err
		}
	}
	return strings.Join(names, ", "), nil
}

// check waits until both hosts are equal and hold exactly the acknowledged rows.
func (p pair) check(ctx context.Context) error {
	return await(ctx, healWithin, func() error {
		a, err := p.replicas(ctx, rig.A)
		if err != nil {
			return err
		}
		b, err := p.replicas(ctx, rig.B)
		if err != nil {
			return err
		}
		return p.intact(a, b)
	})
}

// A run that stays below any of these minimums is vacuous.
const (
	leastCompleted = 5000
	leastUnknown   = 100
	leastFaults    = 25
	leastKinds     = 6
)

func (p pair) vacuous() error {
	c := p.registers.counts()
	if c.completed < leastCompleted || c.unknownWrites < leastUnknown || p.faults < leastFaults || len(p.kinds) < leastKinds {
		return fmt.Errorf("vacuous: wanted at least %d completed operations, %d writes of unknown outcome, %d faults of %d kinds",
			leastCompleted, leastUnknown, leastFaults, leastKinds)
	}
	return nil
}
