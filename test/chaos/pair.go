package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// pair is the scenario with a fixed pair of data hosts under full load.
type pair struct{ *cluster }

var pairSetup = setup{
	hosts: pair{}.serving(), vgroups: 2,
	delays:      clientDelays{register: 60 * time.Millisecond}, // keeps the history small enough to check
	newScenario: func(cl *cluster) scenario { return pair{cl} },
}

func (pair) serving() []string { return []string{rig.A, rig.B} }

func (p pair) injectFaults(ctx context.Context, _ int) (string, error) {
	var names []string
	for range *faultsPerRound {
		f, err := p.nextFault(slices.Concat(pairFaults(), absenceFaults(), lastHostFaults()))
		if err == nil {
			names = append(names, f.String())
			err = p.injectAndHeal(ctx, f)
		}
		if err != nil {
			return strings.Join(names, ", "), err
		}
	}
	return strings.Join(names, ", "), nil
}

// check waits until both hosts are equal and hold exactly the acknowledged rows.
func (p pair) check(ctx context.Context) error {
	return await(ctx, recoveryTimeout, func() error {
		a, err := p.replicas(ctx, rig.A)
		if err != nil {
			return err
		}
		b, err := p.replicas(ctx, rig.B)
		if err != nil {
			return err
		}
		return p.checkReplicas(a, b)
	})
}

// A run that stays below any of these minimums is vacuous.
const (
	minCompleted = 5000
	minUnknown   = 100
	minFaults    = 25
	minKinds     = 6
)

// checkMinimums returns an error if the run is below one of those minimums.
func (cl *cluster) checkMinimums() error {
	c := cl.registers.counts()
	if c.completed < minCompleted || c.unknownWrites < minUnknown || cl.faults < minFaults || len(cl.kinds) < minKinds {
		return fmt.Errorf("vacuous: wanted at least %d completed operations, %d writes of unknown outcome, %d faults of %d kinds",
			minCompleted, minUnknown, minFaults, minKinds)
	}
	return nil
}

func (p pair) vacuous() error {
	if err := p.checkMinimums(); err != nil {
		return err
	}
	if p.load.staleAnswers.Load() == 0 {
		return errors.New("vacuous: no host has answered without a master")
	}
	if !p.Logged(rig.A, incrementalSnapshot) && !p.Logged(rig.B, incrementalSnapshot) {
		return errors.New("vacuous: no host has sent an incremental snapshot")
	}
	return nil
}
