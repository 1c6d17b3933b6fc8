package clock

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

func TestTimestampsIgnoreWrongClock(t *testing.T) {
	const year = 365 * 24 * time.Hour
	correct := func(ctx context.Context) ([]byte, error) { return peer.AnswerClock(ctx, peer.Remote{}, nil) }
	older := func(context.Context) ([]byte, error) { return nil, peer.ErrNoMethod }
	silent := func(ctx context.Context) ([]byte, error) { <-ctx.Done(); return nil, ctx.Err() }
	for name, c := range map[string]struct {
		host, arbitrator Remote
		atStart, waits   time.Duration
		hostsAgree       bool
	}{
		"all answer":               {correct, correct, year, 0, true},
		"behind at start":          {correct, correct, -year, 0, true},
		"the other host is silent": {silent, correct, 0, 0, false},
		"the arbitrator is silent": {correct, silent, 0, 0, true},
		"older binaries":           {older, older, 0, initialClockTimeout, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var ahead, asked atomic.Int64
			ahead.Store(int64(c.atStart))
			clock := New(func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) },
				func() Remotes { return Remotes{2: c.host} },
				func() Remotes { asked.Add(1); return Remotes{0: c.arbitrator} }, slog.New(slog.DiscardHandler))
			go func() { _ = clock.Run(t.Context()) }()
			if got := clock.Now().Sub(clock.start); got != c.waits {
				t.Errorf("%s: the first timestamp is %v after the start, want %v", name, got, c.waits)
			}
			for _, jump := range []time.Duration{0, year, 0, 0} {
				ahead.Store(int64(jump))
				asked.Store(0)
				for range 30 {
					if off := time.Until(clock.Now()); off != 0 {
						t.Fatalf("%s: with a clock %v ahead, timestamps are %v ahead", name, jump, off)
					}
					time.Sleep(time.Second)
				}
			}
			if n := asked.Load(); (n == 0) != c.hostsAgree {
				t.Errorf("%s: the arbitrator was asked %d times in the end", name, n)
			}
		})
	}
}

func TestSkewIgnoresDelay(t *testing.T) {
	const slow = 7 * time.Second
	for _, c := range []struct{ ahead, request, response, want time.Duration }{
		{request: slow},
		{response: slow},
		{response: 2 * requestTimeout},
		{ahead: 6 * time.Second, want: -6 * time.Second},
		{ahead: -6 * time.Second, want: 6 * time.Second},
		{ahead: time.Minute, request: slow, want: slow - time.Minute},
		{ahead: -time.Minute, response: slow, want: time.Minute - slow},
	} {
		synctest.Test(t, func(t *testing.T) {
			remote := func(ctx context.Context) ([]byte, error) {
				_ = loop.Pause(ctx, c.request)
				answer, _ := peer.AnswerClock(ctx, peer.Remote{}, nil)
				return answer, loop.Pause(ctx, c.response)
			}
			clock := New(func() time.Time { return time.Now().Add(c.ahead) },
				func() Remotes { return Remotes{2: remote} },
				func() Remotes { return nil }, slog.New(slog.DiscardHandler))
			go func() { _ = clock.Run(t.Context()) }()
			time.Sleep(time.Minute)
			if got := clock.Skew(2); got != c.want {
				t.Errorf("%+v: got %v", c, got)
			}
		})
	}
}
