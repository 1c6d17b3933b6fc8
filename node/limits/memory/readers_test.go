package memory

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Aborting one of many small waiting queries would release less than waiting for a large reader.
func TestSmallQueriesWaitForLargeReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(100*InitialShareBytes, time.Minute)
		begin := func(bytes int64) *Share {
			s, err := b.Begin(t.Context(), "a", bytes, func(error) { t.Error("a query was aborted") })
			if err != nil {
				t.Fatal(err)
			}
			s.MarkResultRead()
			return s
		}
		reader := begin(43 * InitialShareBytes)
		var small []*Share
		for range 10 {
			small = append(small, begin(5*InitialShareBytes))
		}
		var all sync.WaitGroup
		for _, s := range small {
			all.Go(func() {
				defer s.Release()
				s.MarkComputing()
				if err := s.Grow(context.Background(), 2*InitialShareBytes); err != nil {
					t.Error(err)
				}
			})
		}
		for range 15 {
			time.Sleep(time.Second)
			reader.MarkResultRead()
		}
		reader.Release()
		all.Wait()
	})
}

// An account gets its guarantee whatever another one holds, and more if that is only unread results.
func TestAccountGetsItsShare(t *testing.T) {
	const mib = 1 << 20
	for name, test := range map[string]struct {
		statements, wantMiB int64
		unread              bool
	}{
		"many unread results":  {statements: 480, wantMiB: 300, unread: true},
		"one running query":    {statements: 1, wantMiB: 120},
		"many running queries": {statements: 1920, wantMiB: 120},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := New(512*mib, time.Minute)
			for range test.statements {
				if w := hold(t, b, "hoarder", 480*mib/test.statements); test.unread {
					w.Share.MarkResultRead()
				}
			}
			s, began := hold(t, b, "app", InitialShareBytes).Share, time.Now()
			for range test.wantMiB {
				if err := s.Take(t.Context(), mib); err != nil {
					t.Fatalf("beside %s: at %d MiB: %v", name, s.Held()/mib, err)
				}
			}
			if took := time.Since(began); took > 10*time.Second {
				t.Errorf("beside %s: took %s", name, took)
			}
		})
	}
}
