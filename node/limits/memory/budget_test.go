package memory

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/outcome"
)

func isNoMemory(err error) bool {
	var refusal *sql.Error
	return errors.As(err, &refusal) && refusal.Code == errcode.NoMemory && strings.Contains(err.Error(), "statementMemory")
}

// Statements queue for memory in order, but a running statement has priority over new ones.
func TestGrowHasPriorityOverBegin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(100, time.Minute)
		first, err := b.Begin(t.Context(), "app", 60, nil)
		if err != nil {
			t.Fatal(err)
		}
		second, err := b.Begin(t.Context(), "app", 30, nil)
		if err != nil {
			t.Fatal(err)
		}
		var order []string
		var mu sync.Mutex
		record := func(name string, err error) {
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				name += ": " + err.Error()
			}
			order = append(order, name)
		}
		var running sync.WaitGroup
		for _, name := range []string{"one more", "another"} {
			running.Go(func() {
				s, err := b.Begin(t.Context(), "app", 60, nil)
				record(name, err)
				s.Release()
			})
			synctest.Wait()
		}
		running.Go(func() {
			err := second.Grow(t.Context(), 40)
			record("who has begun", err)
			second.Release()
		})
		synctest.Wait()
		first.Release()
		running.Wait()
		if got := strings.Join(order, ", "); got != "who has begun, one more, another" {
			t.Errorf("memory went to %s", got)
		}
		if b.free != b.total || len(b.shares)+len(b.held) > 0 {
			t.Errorf("%d of %d bytes are free", b.free, b.total)
		}
	})
}

// Queries that wait for each other, and one whose client stops reading, do not block other
// statements. The query that holds the most is aborted with an error that gives the reason.
func TestLargestStalledQueryIsAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(100, time.Minute)
		var aborted atomic.Int64
		begin := func(n int64) (*Share, context.Context) {
			ctx, abort := context.WithCancelCause(t.Context())
			s, err := b.Begin(ctx, fmt.Sprint("account ", n), n, func(why error) {
				aborted.Add(1)
				abort(why)
			})
			if err != nil {
				t.Fatal(err)
			}
			return s, ctx
		}
		idle, idleCtx := begin(45)
		idle.MarkResultRead() // the client reads only once
		go func() {           // releases its memory when it is aborted
			<-idleCtx.Done()
			idle.Release()
		}()
		var running sync.WaitGroup
		var grown atomic.Int64
		for _, n := range []int64{30, 25} {
			s, ctx := begin(n)
			running.Go(func() {
				defer s.Release()
				if err := s.Grow(ctx, 40); err == nil {
					grown.Add(1)
				} else if !isNoMemory(err) {
					t.Errorf("refused with %v", err)
				}
			})
		}
		began := time.Now()
		s, err := b.Begin(t.Context(), "app", 20, nil) // an INSERT
		if err != nil {
			t.Errorf("an INSERT: %v", err)
		} else {
			s.Release()
		}
		running.Wait()
		if !isNoMemory(context.Cause(idleCtx)) || aborted.Load() != 1 || grown.Load() != 2 {
			t.Errorf("%d queries were aborted, the largest with %v; %d others continued, want 2", aborted.Load(), context.Cause(idleCtx), grown.Load())
		}
		if took := time.Since(began); took > 3*stallTimeout {
			t.Errorf("it took %s", took)
		}
		if _, err := b.Begin(t.Context(), "app", 101, nil); !isNoMemory(err) {
			t.Errorf("request above the total: %v", err)
		}
	})
}

// If two queries hold all memory and both need more, one of them completes.
func TestNoDeadlockOverMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(100, time.Minute)
		var done atomic.Int64
		var running sync.WaitGroup
		for i, n := range []int64{50, 50} {
			ctx, abort := context.WithCancelCause(t.Context())
			s, err := b.Begin(ctx, fmt.Sprint("account ", i), n, abort)
			if err != nil {
				t.Fatal(err)
			}
			running.Go(func() {
				defer s.Release()
				if err := s.Grow(ctx, 10); err == nil {
					done.Add(1)
				} else if !isNoMemory(err) {
					t.Errorf("refused with %v", err)
				}
			})
		}
		running.Wait()
		if done.Load() != 1 {
			t.Errorf("%d of 2 queries completed, want 1", done.Load())
		}
	})
}

// Ten queries that each need 45 of 100 MiB, and grow at the same rate, all complete in turn.
func TestLargeQueriesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(100<<20, time.Minute)
		var running sync.WaitGroup
		for range 10 {
			running.Go(func() {
				ctx, abort := context.WithCancelCause(t.Context())
				s, err := b.Begin(ctx, "app", InitialShareBytes, abort)
				if err != nil {
					t.Error(err)
					return
				}
				defer s.Release()
				for range 45 {
					time.Sleep(100 * time.Millisecond)
					if err := s.Grow(ctx, 1<<20); err != nil {
						t.Error(err)
						return
					}
				}
				time.Sleep(2 * stallTimeout) // simulates a sort
				s.MarkResultRead()
			})
		}
		for range 100 { // meanwhile, small requests are granted at once
			began := time.Now()
			s, err := b.Begin(t.Context(), "app", InitialShareBytes, nil)
			if err != nil || time.Since(began) > 0 {
				t.Fatalf("an INSERT waited for %s: %v", time.Since(began), err)
			}
			s.Release()
			time.Sleep(400 * time.Millisecond)
		}
		running.Wait()
		if b.free != b.total || b.largeQuery != nil {
			t.Errorf("%d of %d bytes are free", b.free, b.total)
		}
	})
}

// An INSERT is never aborted. If no memory is free, it waits until its deadline.
func TestInsertsAreNotAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(100, time.Minute)
		s, err := b.Begin(t.Context(), "app", 100, nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, outcome.ErrWaitTimeout)
		defer cancel()
		if _, err := b.Begin(ctx, "app", 1, nil); err == nil || !strings.Contains(err.Error(), "try again") {
			t.Errorf("got %v, want a retryable error", err)
		}
		s.Release()
		if b.beginning.Len() > 0 || b.free != b.total {
			t.Error("a request that timed out is still queued")
		}
	})
}

// Shares that cannot be aborted, such as those of restores, leave the headroom free too.
func TestAccountLeavesHeadroom(t *testing.T) {
	const total = 512 << 20
	b := New(total, time.Minute)
	noWait, cancel := context.WithCancel(t.Context())
	cancel()
	first, err := b.Begin(noWait, "mirror", total/2, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Begin(noWait, "mirror", total/2, nil); err == nil {
		t.Error("two statements of one account took everything")
	}
	if err := first.Grow(noWait, total/2); err != nil {
		t.Errorf("the only statement of an account: %v", err)
	}
}

// A result is not aborted because the host is slow to produce it. Nor is a small result with a slow
// client aborted while a larger one is about to release its memory.
func TestSlowHostAbortsNoResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(100, time.Minute)
		begin := func(n int64) *Share {
			s, err := b.Begin(t.Context(), fmt.Sprint("account ", n), n, func(error) { t.Errorf("the result of %d bytes was aborted", n) })
			if err != nil {
				t.Fatal(err)
			}
			s.MarkResultRead()
			return s
		}
		large, small := begin(80), begin(10)
		defer small.Release()
		large.MarkComputing()
		time.AfterFunc(10*stallTimeout+time.Second, large.Release)
		if _, err := b.Begin(t.Context(), "app", 50, nil); err != nil {
			t.Error(err)
		}
	})
}
