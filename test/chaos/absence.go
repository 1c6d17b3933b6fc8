package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// absenceFaults returns the faults of a pair that interrupt the snapshot of a returning host.
func absenceFaults() []fault {
	const kind, a, b = "long absence", rig.A, rig.B
	var faults []fault
	for _, hosts := range [][2]string{{a, b}, {b, a}} {
		away, stays := hosts[0], hosts[1]
		faults = append(faults,
			fault{kind, away + ", kill receiver", afterAbsence(away, stays, killing(away))},
			fault{kind, away + ", kill sender", afterAbsence(away, stays, killing(stays))},
			fault{kind, away + ", receiver loses power", afterAbsence(away, stays, powerCut(away))},
			fault{kind, away + ", sender loses power", afterAbsence(away, stays, powerCut(stays))},
		)
	}
	return faults
}

const (
	// absenceTimeout allows for a flush and two checkpoints, after which the WAL is truncated.
	absenceTimeout = 15 * time.Second
	// transferTime is about the time from the start of a small snapshot until it is installed.
	transferTime = 100 * time.Millisecond
)

// afterAbsence keeps the host away offline until it needs a snapshot. It injects the fault next at a
// random moment of the transfer.
func afterAbsence(away, stays string, next func(*cluster) (func() error, error)) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		stop := func() error {
			_, err := cl.Terminate(away)
			return err
		}
		err := cl.awaitSync(stays) // otherwise stays may be unable to serve alone
		if err == nil {
			err = cl.untilLogged(stays, programs.SnapshotNeeded, stop)
		}
		if err == nil {
			err = cl.untilLogged(stays, incrementalSnapshot, func() error { return cl.Start(away) })
		}
		if err != nil {
			return nil, err
		}
		time.Sleep(time.Duration(cl.random.Int64N(int64(transferTime))))
		return next(cl)
	}
}

// awaitSync waits until a host reports that the vgroups of the writers are in sync.
func (cl *cluster) awaitSync(name string) error {
	ctx := context.Background() // await has a timeout
	return await(ctx, recoveryTimeout, func() error {
		rows, err := query(ctx, cl.load.longTimeoutClient(), cl.EndPoint(name), "SHOW d.VGROUPS")
		if slices.ContainsFunc(rows, func(r row) bool { return r["mode"] != "sync" }) {
			return fmt.Errorf("the vgroups are not in sync: %v", rows)
		}
		return err
	})
}

// incrementalSnapshot ends the message that a master logs when it begins to send such a snapshot.
const incrementalSnapshot = "incremental=true"

// untilLogged calls act, and waits until a machine logs text once more. It gives up after absenceTimeout
// without an error, because a new master retains its WAL for longer than that.
func (cl *cluster) untilLogged(name, text string, act func() error) error {
	before, err := cl.countLogged(name, text)
	if err = errors.Join(err, act()); err != nil {
		return err
	}
	for end := time.Now().Add(absenceTimeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if n, err := cl.countLogged(name, text); n > before || err != nil {
			return err
		}
	}
	return nil
}

func (cl *cluster) countLogged(name, text string) (int, error) {
	log, err := os.ReadFile(cl.Log(name))
	return strings.Count(string(log), text), err
}
