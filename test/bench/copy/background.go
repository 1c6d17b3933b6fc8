package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/steady"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// measureWithBackgroundLoad measures with both hosts in sync, first without and then with a
// background load of larger statements.
func measureWithBackgroundLoad(ctx context.Context, r *rig.Rig) error {
	l, err := steady.Start(ctx, r.EndPoint(rig.A), *rate, *rows)
	if err != nil {
		return err
	}
	defer l.Stop()
	time.Sleep(steady.SettleTime)
	alone, err := l.Watch(r, rig.AllMachines, func() error { return l.Wait(*window) })
	if err != nil {
		return err
	}
	alone.Print("alone")
	loadCtx, stop := context.WithCancel(ctx)
	loadErr := make(chan error, 1)
	go func() { loadErr <- writeBackgroundLoad(loadCtx, r.EndPoint(rig.A)) }()
	both, err := l.Watch(r, rig.AllMachines, func() error { return l.Wait(*window) })
	stop()
	if err := errors.Join(err, <-loadErr); err != nil {
		return err
	}
	both.Print(fmt.Sprintf("%d MB/s", *background))
	return nil
}

// writeBackgroundLoad writes *background MB per second until ctx is done.
func writeBackgroundLoad(ctx context.Context, host string) error {
	ticker := time.NewTicker(time.Second / time.Duration(*background))
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		if err := fill(ctx, host, 1<<20); err != nil && ctx.Err() == nil {
			return err
		}
	}
}
