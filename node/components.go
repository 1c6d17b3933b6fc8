package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file starts and stops the components of a host. A component is a named function, such as the
// WAL writer or the HTTP server, that runs in its own goroutine until it is cancelled. If one
// returns early, the whole host shuts down.

// components runs the components of a host. Each has its own context, so they can be stopped in
// reverse start order, each after the components that depend on it.
//
// Only the goroutine of Run may call its methods.
type components struct {
	root   context.Context // never ends; aligns the periodic loops of all components
	log    *slog.Logger
	flush  func() // waits until log is written; may be nil
	list   []component
	failed chan error // capacity 1; the error of the first component that exited unexpectedly
}

type component struct {
	name string
	stop func() // cancels the component and waits for it to return
}

func newComponents(log *slog.Logger, flush func()) *components {
	return &components{root: loop.Align(context.Background()), log: log, flush: flush, failed: make(chan error, 1)}
}

// start runs a component until it is stopped. If the component returns earlier, its error is
// sent to cs.failed, which shuts the host down.
func (cs *components) start(name string, run func(context.Context) error) {
	stop := loop.Go(cs.root, func(ctx context.Context) {
		err := cs.run(ctx, run)
		if ctx.Err() != nil && (err == nil || errors.Is(err, context.Canceled)) {
			return
		}
		if err == nil {
			err = errors.New("exited unexpectedly")
		}
		select {
		case cs.failed <- fmt.Errorf("%s: %w", name, err):
		default:
			cs.log.Error("component failed", "component", name, "err", err)
		}
	})
	cs.list = append(cs.list, component{name, stop})
}

// run runs a component. If it panics, run flushes the log before the process ends.
func (cs *components) run(ctx context.Context, c func(context.Context) error) error {
	returned := false
	defer func() {
		if !returned && cs.flush != nil {
			cs.flush()
		}
	}()
	err := c(ctx)
	returned = true
	return err
}

// stop stops all components in reverse start order.
func (cs *components) stop() {
	for _, c := range slices.Backward(cs.list) {
		c.stop()
	}
	cs.list = nil
}

// stopOnly stops the named components in reverse start order and leaves the others running.
func (cs *components) stopOnly(names ...string) {
	for _, c := range slices.Backward(cs.list) {
		if slices.Contains(names, c.name) {
			c.stop() // idempotent, so cs.stop may call it again
		}
	}
}

// shutdownTimeout limits the wait for the components to stop. After a disk failure a store retries
// its flush forever. Abandoning it is safe, because the WAL or the other host has the data.
const shutdownTimeout = 10 * time.Second

// runWithTimeout runs f and reports whether it returned before the timeout. If not, f keeps running.
func runWithTimeout(timeout time.Duration, f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-time.After(timeout):
		return false
	}
}
