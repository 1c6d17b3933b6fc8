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
		b := New(100 * InitialShareBytes)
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
