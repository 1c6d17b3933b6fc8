package connlimit

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attacker, collector := netip.MustParsePrefix("10.0.0.66/32"), netip.MustParsePrefix("10.0.0.7/32")
		g := NewGate(1)
		var order []netip.Prefix // guarded by g
		var wg sync.WaitGroup
		arrive := func(ctx context.Context, from netip.Prefix, want error) {
			wg.Go(func() {
				leave, err := g.Enter(ctx, from, false)
				if !errors.Is(err, want) {
					t.Errorf("%v: got %v, want %v", from, err, want)
				}
				if err == nil {
					order = append(order, from)
					leave()
				}
			})
			synctest.Wait()
		}

		leave, err := g.Enter(t.Context(), attacker, false)
		if err != nil {
			t.Fatal(err)
		}
		evicted, evict := context.WithCancel(t.Context())
		arrive(evicted, collector, context.Canceled) // is first in its line
		arrive(evicted, attacker, context.Canceled)
		evict()
		synctest.Wait()
		const flood = 2000
		for range flood {
			arrive(t.Context(), attacker, nil)
		}
		arrive(t.Context(), collector, nil)
		if len(order) > 0 {
			t.Errorf("%v have computed beside the first handshake", order)
		}

		leave()
		wg.Wait()
		if at := slices.Index(order, collector); at != 0 || len(order) != flood+1 {
			t.Errorf("the collector was number %d of %d, want 0 of %d", at, len(order), flood+1)
		}
		if len(g.lines) > 0 {
			t.Errorf("lines remain: %v", g.lines)
		}
	})
}

// The devices behind a router need ten times as long as each of them waits. The server learns that a client has
// given up only after it has spent a turn on it. In the order of arrival, all turns after the first second are wasted.
func TestGateServesImpatientFleet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const devices, turn, patience = 1000, 10 * time.Millisecond, time.Second
		g := NewGate(1)
		ctx, cancel := context.WithTimeout(t.Context(), 2*devices*turn)
		defer cancel()

		var server, fleet sync.WaitGroup
		connect := func() bool {
			answered := make(chan struct{})
			server.Go(func() {
				if leave, err := g.Enter(ctx, netip.Prefix{}, false); err == nil {
					time.Sleep(turn)
					leave()
					close(answered)
				}
			})
			select {
			case <-answered:
				return true
			case <-time.After(patience):
				return false
			}
		}

		var served atomic.Int32
		for range devices {
			fleet.Go(func() {
				for ctx.Err() == nil {
					if connect() {
						served.Add(1)
						return
					}
				}
			})
		}
		fleet.Wait()
		server.Wait()
		if served.Load() != devices || len(g.lines) > 0 {
			t.Errorf("%d of %d devices were served, and %d lines remain", served.Load(), devices, len(g.lines))
		}
	})
}

// A handshake needs several turns. New hellos from its own address must not keep it from finishing.
func TestGatePrefersBegunHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGate(1)
		leave, err := g.Enter(t.Context(), netip.Prefix{}, false)
		if err != nil {
			t.Fatal(err)
		}

		var wg sync.WaitGroup
		var order []bool
		for _, begun := range []bool{false, true, false, false} {
			wg.Go(func() {
				if leave, err := g.Enter(t.Context(), netip.Prefix{}, begun); err == nil {
					order = append(order, begun)
					leave()
				}
			})
			synctest.Wait()
		}

		leave()
		wg.Wait()
		if want := []bool{true, false, false, false}; !slices.Equal(order, want) {
			t.Errorf("got the order %v, want %v", order, want)
		}
	})
}
