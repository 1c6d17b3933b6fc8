// Package loop starts and stops background loops, and provides the ways in which they
// wait: a wake-up for one loop (Waker), a broadcast to many (Signal), and pauses and periodic ticks
// that end with a context.
package loop

import (
	"context"
	"iter"
	"sync"
	"time"
)

// Go calls run in a new goroutine, with a context derived from ctx. stop cancels that
// context and waits until run has returned. It may be called more than once.
func Go(ctx context.Context, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// A Waker wakes one loop, which receives from it. Multiple calls of Wake coalesce into one wake-up,
// so the loop must then check for all pending work.
type Waker chan struct{}

// NewWaker returns a Waker with no pending wake-up.
func NewWaker() Waker { return make(Waker, 1) }

// Wake wakes the loop, either now or at its next receive. It never blocks.
func (w Waker) Wake() {
	select {
	case w <- struct{}{}:
	default:
	}
}

// Pause sleeps for d. If ctx ends first, it returns context.Cause(ctx).
func Pause(ctx context.Context, d time.Duration) error {
	if ctx.Err() != nil || d <= 0 {
		return context.Cause(ctx)
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Every returns an iterator that yields the time once per period until ctx ends. The first
// value comes after one period, or earlier if ctx is aligned ([Align]).
// As with a [time.Ticker], a slow loop body misses ticks.
func Every(ctx context.Context, period time.Duration) iter.Seq[time.Time] {
	return ticks(ctx, period, false)
}

// NowAndEvery is like [Every], but also yields once at the start, even if ctx has ended.
func NowAndEvery(ctx context.Context, period time.Duration) iter.Seq[time.Time] {
	return ticks(ctx, period, true)
}

func ticks(ctx context.Context, period time.Duration, atStart bool) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		aligned := Align(ctx)
		timer := time.NewTimer(UntilTick(aligned, period))
		defer timer.Stop()
		for more := !atStart || yield(time.Now()); more; {
			select {
			case <-ctx.Done():
				return
			case at := <-timer.C:
				timer.Reset(UntilTick(aligned, period))
				more = yield(at)
			}
		}
	}
}

// A Signal notifies any number of goroutines that some state has changed. A writer changes the
// state and then calls Notify. A reader calls Watch and then reads the state, so it cannot
// miss a change. The zero value is ready to use, and it is safe for concurrent use.
type Signal struct {
	mu   sync.Mutex
	next chan struct{} // nil until Watch is called
}

// Watch returns a channel that the next Notify closes.
func (s *Signal) Watch() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// Notify closes the channels that Watch has returned so far.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}
