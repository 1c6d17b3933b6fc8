package loop

import (
	"context"
	"time"
)

// This file lets periodic loops share their wake-ups. Waking an idle Go process takes about seven
// context switches, which cost far more than the work of most loops. Aligned loops tick at multiples
// of their periods from a common origin, so loops of 50 ms, 100 ms and 1 s wake the process 20 times
// a second, however many there are.
//
// The origin is not derived from the wall clock. Hosts that tick in unison would split more votes.

type originKey struct{}

// Align returns a context whose loops count their ticks from now. If ctx is already aligned, Align
// returns it unchanged.
func Align(ctx context.Context) context.Context {
	if ctx.Value(originKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, originKey{}, time.Now())
}

// UntilTick returns the time until the next multiple of period since the origin of ctx, which is
// positive and at most period. It returns period if ctx is not aligned.
func UntilTick(ctx context.Context, period time.Duration) time.Duration {
	origin, ok := ctx.Value(originKey{}).(time.Time)
	if !ok {
		return period
	}
	return period - time.Since(origin)%period
}

// Tick is like [Pause], but sleeps only until the next tick; see [UntilTick].
func Tick(ctx context.Context, period time.Duration) error {
	return Pause(ctx, UntilTick(ctx, period))
}
