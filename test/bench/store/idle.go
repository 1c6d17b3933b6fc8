package main

import (
	"context"
	"errors"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// idlePeriod is how long a pair settles before it is measured idle, and how long it is measured.
const idlePeriod = 10 * time.Second

// idle measures the CPU time and the memory of a pair that has stored one row.
func (t *trial) idle(ctx context.Context) error {
	if err := t.rig.SQL(ctx, t.host, "INSERT INTO d.t0 USING d.m TAGS (0) VALUES (NOW, 0, 0)"); err != nil {
		return err
	}
	t.rows++
	time.Sleep(idlePeriod)
	before, errBefore := t.cpuTime()
	time.Sleep(idlePeriod)
	after, errAfter := t.cpuTime()
	a, errA := t.rig.ResidentBytes(rig.A)
	b, errB := t.rig.ResidentBytes(rig.B)
	if err := errors.Join(errBefore, errAfter, errA, errB); err != nil {
		return err
	}
	t.record("idle: CPU, mean of the two hosts, % of a core", 100*(after-before).Seconds()/2/idlePeriod.Seconds())
	t.record("idle: resident, the larger host, MB", float64(max(a, b))/1e6)
	return nil
}
