package connlimit

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

func TestGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attacker, collector := netip.MustParsePrefix("10.0.0.66/32"), netip.MustParsePrefix("10.0.0.7/32")
		g := NewGate(1)
		var order []netip.Prefix // guarded by g
		var wg sync.WaitGroup
		arrive := func(ctx context.Context, from netip.Prefix, want error) {
			wg.Go(func() {
				leave, err := g.Enter(ctx, from)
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

		leave, err := g.Enter(t.Context(), attacker)
		if err != nil {
			t.Fatal(err)
		}
		evicted, evict := context.WithCancel(t.Context())
		arrive(evicted, collector, context.Canceled) // is first in its line
		arrive(evicted, attacker, context.Canceled)
		evict()
		synctest.Wait()
		for range maxAtGate - 1 {
			arrive(t.Context(), attacker, nil)
		}
		arrive(t.Context(), attacker, ErrCrowded)
		arrive(t.Context(), collector, nil)
		if len(order) > 0 {
			t.Errorf("%v have computed beside the first handshake", order)
		}

		leave()
		wg.Wait()
		if at := slices.Index(order, collector); at != 0 || len(order) != maxAtGate {
			t.Errorf("the collector was number %d of %d, want 0 of %d", at, len(order), maxAtGate)
		}
		if len(g.lines) > 0 {
			t.Errorf("lines remain: %v", g.lines)
		}
	})
}
