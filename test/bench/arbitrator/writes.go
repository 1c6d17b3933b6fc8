package main

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// settleTime lets a change of mode or load end before a measurement begins.
const settleTime = 10 * time.Second

// measureWrites prints what the arbitrator's ext4 disk receives, in each mode and at several rates of statements.
func measureWrites(ctx context.Context, r *rig.Rig) error {
	fmt.Println("mode          statements/s  syncs/s  bytes/sync  MB/day  traffic, MB/day")
	for _, mode := range []string{"sync", "host offline"} {
		if mode != "sync" {
			if err := r.Kill(rig.B); err != nil {
				return err
			}
		}
		for _, perSecond := range []int{1, 10} {
			if err := measurePhase(ctx, r, mode, perSecond); err != nil {
				return fmt.Errorf("%s, %d statements a second: %w", mode, perSecond, err)
			}
		}
	}
	return nil
}

func measurePhase(ctx context.Context, r *rig.Rig, mode string, perSecond int) error {
	if _, err := insertFor(ctx, r, settleTime, perSecond); err != nil {
		return err
	}
	before, err := takeSample(r)
	if err != nil {
		return err
	}
	statements, err := insertFor(ctx, r, *length, perSecond)
	if err != nil {
		return err
	}
	after, err := takeSample(r)
	if err != nil {
		return err
	}
	seconds := after.at.Sub(before.at).Seconds()
	syncs := float64(after.syncs - before.syncs)
	bytes := float64(after.written - before.written)
	traffic := float64(after.traffic - before.traffic)
	days := seconds / (24 * time.Hour).Seconds()
	fmt.Printf("%-13s %12.1f %8.2f %11.0f %7.0f %16.0f\n",
		mode, float64(statements)/seconds, syncs/seconds, bytes/syncs, bytes/days/1e6, traffic/days/1e6)
	if changes := after.engagements - before.engagements + after.elections - before.elections; changes > 0 {
		fmt.Printf("  disturbed by %d elections or engagements\n", changes)
	}
	return nil
}

// insertFor inserts single rows through host A at a steady rate, and returns their number.
func insertFor(ctx context.Context, r *rig.Rig, length time.Duration, perSecond int) (statements int, _ error) {
	var tick <-chan time.Time
	if perSecond > 0 {
		tick = time.Tick(time.Second / time.Duration(perSecond))
	}
	end := time.After(length)
	for {
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-end:
			return statements, nil
		case <-tick:
			if err := r.SQL(ctx, rig.A, "INSERT INTO d.t0 VALUES (NOW, 1)"); err != nil {
				return 0, err
			}
			statements++
		}
	}
}
