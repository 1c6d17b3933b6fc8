package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
)

// Components stop in reverse start order. Some can be stopped early while the others keep running.
func TestComponentsStopInReverseOrder(t *testing.T) {
	l := newComponents(slog.New(slog.DiscardHandler), nil)
	var ended []string
	for _, name := range []string{"log", "network", "groups", "host", "http"} {
		l.start(name, func(ctx context.Context) error {
			<-ctx.Done()
			ended = append(ended, name) // no race: components are stopped one at a time
			return ctx.Err()
		})
	}
	l.stopOnly("groups", "host")
	if want := []string{"host", "groups"}; !slices.Equal(ended, want) {
		t.Errorf("stopped %v, want %v", ended, want)
	}
	l.stop()
	if want := []string{"host", "groups", "http", "network", "log"}; !slices.Equal(ended, want) {
		t.Errorf("stopped %v, want %v", ended, want)
	}
	select {
	case err := <-l.failed:
		t.Errorf("a stopped component reported a failure: %v", err)
	default:
	}
}

// A component that exits without being stopped fails the host.
func TestComponentExitIsFailure(t *testing.T) {
	l := newComponents(slog.New(slog.DiscardHandler), nil)
	broken := errors.New("broken")
	l.start("part", func(context.Context) error { return broken })
	if err := <-l.failed; !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
	l.stop()
}

// The log is flushed only when a component panics, because flushing ends logging.
func TestPanicFlushesTheLog(t *testing.T) {
	flushed := 0
	l := newComponents(slog.New(slog.DiscardHandler), func() { flushed++ })
	if err := l.run(t.Context(), func(context.Context) error { return nil }); err != nil || flushed != 0 {
		t.Errorf("component that returns: %v, flushed %d times", err, flushed)
	}
	defer func() {
		if p := recover(); p != "broken" || flushed != 1 {
			t.Errorf("panic %v, flushed %d times, want once", p, flushed)
		}
	}()
	_ = l.run(t.Context(), func(context.Context) error { panic("broken") })
}
