package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// layers runs the parts of a host. Each has a context of its own, so that they
// stop in the reverse order of their start, each after all that stand on it.
//
// Owned by Node.Run: only its goroutine calls the methods.
type layers struct {
	log    *slog.Logger
	flush  func() // waits for log; nil: there is nothing to wait for
	list   []layer
	failed chan error // capacity 1: the first part that ended before it was told to
}

type layer struct {
	name string
	stop func() // cancels the part and waits until it has returned
}

func newLayers(log *slog.Logger, flush func()) *layers {
	return &layers{log: log, flush: flush, failed: make(chan error, 1)}
}

// start runs a part until stop, or until it ends by itself, which ends the host.
func (l *layers) start(name string, run func(context.Context) error) {
	stop := loop.Go(context.Background(), func(ctx context.Context) {
		err := l.run(ctx, run)
		if ctx.Err() != nil && (err == nil || errors.Is(err, context.Canceled)) {
			return
		}
		if err == nil {
			err = errors.New("ended by itself")
		}
		select {
		case l.failed <- fmt.Errorf("%s: %w", name, err):
		default:
			l.log.Error("part failed", "part", name, "err", err)
		}
	})
	l.list = append(l.list, layer{name, stop})
}

// run runs a part. If it panics, what led there is in the log before the process
// ends.
func (l *layers) run(ctx context.Context, part func(context.Context) error) error {
	returned := false
	defer func() {
		if !returned && l.flush != nil {
			l.flush()
		}
	}()
	err := part(ctx)
	returned = true
	return err
}

// stop stops all parts, the last one first.
func (l *layers) stop() {
	for _, part := range slices.Backward(l.list) {
		part.stop()
	}
	l.list = nil
}

// stopOnly stops the parts with these names, the last one first, and leaves the
// others running.
func (l *layers) stopOnly(names ...string) {
	for _, part := range slices.Backward(l.list) {
		if slices.Contains(names, part.name) {
			part.stop() // a second call, by l.stop, does nothing
		}
	}
}

// stopWithin bounds how long a stop may take. After a failed disk a store tries
// for ever to write what it holds; its log, or the other host, has it all.
const stopWithin = 10 * time.Second

// within runs f and reports whether it has returned in time. One that has not
// is left behind.
func within(most time.Duration, f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-time.After(most):
		return false
	}
}

// pulseEvery is how often Config.Alive is called. A service manager that hears nothing for
// many times as long ends this process and starts another.
const pulseEvery = time.Second

// hangs is how long the loop of the groups may take for one turn until this host doesn't
// count as alive.
const hangs = 5 * time.Second

// pulse says what this host does, as long as the loop runs that all its groups depend on.
// A disk that hangs does not stop that loop: starting again would not mend it. An old copy
// has no such loop, and stays to say what it is.
func (n *Node) pulse() {
	if n.config.Alive != nil && (n.isOldCopy() || n.groups.SinceTick() < hangs) {
		n.config.Alive(plain(n.activity()))
	}
}

// activity is a line for whoever asks the service manager.
func (n *Node) activity() string {
	if r := n.host.Readiness(); r.State != host.Serving {
		return cmp.Or(r.Next, r.What)
	}
	leads, statuses := 0, n.groups.Statuses()
	for _, s := range statuses {
		if s.Role == consensus.RoleMaster {
			leads++
		}
	}
	line := fmt.Sprintf("dnode %d serves: master of %d of its %d groups", n.host.Dnode(), leads, len(statuses))
	if found := len(n.alarms.Alarms()); found > 0 {
		line += fmt.Sprintf("; alarms: %d (tnode status)", found)
	}
	return line
}
