package memory

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGate(100)
		ctx, cancel := context.WithCancelCause(t.Context())
		gaveUp := errors.New("gave up")
		var admitted atomic.Int64
		// flood starts work that holds the gate until ctx ends, and returns how much is admitted.
		flood := func(account string, count int, cost int64) int64 {
			before := admitted.Load()
			for range count {
				go func() {
					leave, err := g.Enter(ctx, account, cost)
					if err != nil {
						if !errors.Is(err, gaveUp) {
							t.Errorf("got %v, want the cause of the context", err)
						}
						return
					}
					admitted.Add(1)
					<-ctx.Done()
					leave()
				}()
			}
			synctest.Wait()
			return admitted.Load() - before
		}
		if n := flood("greedy", 1000, 10); n != 5 {
			t.Errorf("the first account runs %d, want 5", n)
		}
		if n := flood("huge", 3, 1000); n != 1 {
			t.Errorf("of work that exceeds the capacity %d run, want 1", n)
		}
		if n := flood("late", 1, 1); n != 0 {
			t.Error("a full gate admits work")
		}
		cancel(gaveUp)
		synctest.Wait()
		if len(g.accounts) != 0 || len(g.turns) != 0 || g.free != 100 {
			t.Errorf("the gate is not empty at the end: %v", g.accounts)
		}
	})
}

func TestBusyAccountsLeaveRoomInAGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGate(64)
		for i, account := range []string{"a", "b", "c", "d"} {
			var admitted atomic.Int64
			for range 100 {
				go func() {
					if _, err := g.Enter(t.Context(), account, 1); err == nil {
						admitted.Add(1)
					}
				}()
			}
			if synctest.Wait(); admitted.Load() != 32>>i {
				t.Errorf("account %s runs %d, want %d", account, admitted.Load(), 32>>i)
			}
		}
	})
}
