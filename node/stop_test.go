package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A component that never stops, such as a store on a dead disk, must not keep the process alive.
func TestShutdownTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		forever := make(chan struct{})
		if runWithTimeout(shutdownTimeout, func() { <-forever }) {
			t.Error("a function that blocks forever did not time out")
		}
		close(forever)
		if !runWithTimeout(shutdownTimeout, func() { time.Sleep(shutdownTimeout / 2) }) {
			t.Error("a function that returns in time timed out")
		}
	})
}

// Other hosts detect a failure when the endpoint stops responding, so a failed host must close the
// network without waiting for its stores.
func TestFailedHostLeavesTheNetworkFirst(t *testing.T) {
	for _, c := range []struct {
		failed bool
		want   []string
	}{
		{false, []string{"http", "host", "network", "log"}},
		{true, []string{"network", "http", "host", "log"}},
	} {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		if !c.failed {
			stop()
		}
		log := slog.New(slog.DiscardHandler)
		n := &Node{log: log, components: newComponents(log, nil)}
		var ended []string
		for _, name := range []string{"log", "network", "host", "http"} {
			n.components.start(name, func(ctx context.Context) error {
				<-ctx.Done()
				ended = append(ended, name) // no race: components are stopped one at a time
				return nil
			})
		}
		n.shutDown(ctx)
		if !slices.Equal(ended, c.want) {
			t.Errorf("component failed: %v: stopped %v, want %v", c.failed, ended, c.want)
		}
	}
}

// An exit after an error, such as one of the disk, counts towards HOST_CRASHED.
func TestOnlyAnOrderlyStopIsNoCrash(t *testing.T) {
	for _, failed := range []bool{false, true} {
		n := &Node{log: slog.New(slog.DiscardHandler)}
		n.config.DataDir = t.TempDir()
		var err error
		n.record, err = record.Open(n.config.DataDir)
		vtest.Must(t, err)
		_, err = record.WatchCrashes(n.config.DataDir)
		vtest.Must(t, err)

		n.failed.Store(failed)
		n.close()
		exit, err := record.WatchCrashes(n.config.DataDir)
		vtest.Must(t, errors.Join(err, record.StopWatchingCrashes(n.config.DataDir)))
		expect.Equal(t, exit, record.Exit{Aborted: failed})
	}
}
