package cpu

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// machine runs queries that sleep in place of computing.
type machine struct {
	*Scheduler
	t         *testing.T
	computing atomic.Int64
}

// compute runs a query that needs the given time, and returns how long it took.
func (m *machine) compute(account string, needs time.Duration) time.Duration {
	ctx, began := m.Begin(m.t.Context(), account), time.Now()
	defer Release(ctx)
	for ; needs > 0 && Yield(ctx) == nil; needs -= time.Millisecond {
		if n := m.computing.Add(1); n > int64(m.slots) {
			m.t.Errorf("%d queries compute in %d slots", n, m.slots)
		}
		time.Sleep(time.Millisecond)
		m.computing.Add(-1)
	}
	return time.Since(began)
}

// newBusyMachine returns a machine with one slot, on which many clients of the account "busy" repeat a query.
func newBusyMachine(t *testing.T, clients int, needs time.Duration) *machine {
	m := &machine{Scheduler: NewScheduler(1), t: t}
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	for range clients {
		all.Go(func() {
			for t.Context().Err() == nil {
				m.compute("busy", needs)
			}
		})
	}
	time.Sleep(10 * time.Second)
	return m
}

func TestFairness(t *testing.T) {
	for name, test := range map[string]struct {
		others, needs, within time.Duration
		account               string
	}{
		"another account gets half":        {time.Hour, time.Second, 2100 * time.Millisecond, "other"},
		"a short query overtakes":          {time.Hour, 20 * time.Millisecond, 50 * time.Millisecond, "busy"},
		"short queries starve no long one": {time.Millisecond, 20 * time.Millisecond, 2 * time.Second, "busy"},
	} {
		synctest.Test(t, func(t *testing.T) {
			if took := newBusyMachine(t, 100, test.others).compute(test.account, test.needs); took > test.within {
				t.Errorf("%s: took %s, want at most %s", name, took, test.within)
			}
		})
	}
}

func TestBlockedWorkerLosesItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &machine{Scheduler: NewScheduler(1), t: t}
		hung := m.Begin(t.Context(), "a")
		Yield(hung)
		impatient, cancel := context.WithTimeout(Fork(hung), maxHold/2)
		defer cancel()
		if err := Yield(impatient); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a cancelled wait returned %v", err)
		}
		if took := m.compute("b", time.Millisecond); took != maxHold+time.Millisecond {
			t.Errorf("took %s beside a blocked worker", took)
		}
		if Release(hung); len(m.running)+len(m.queues) > 0 || m.watchdog != nil {
			t.Errorf("%d workers and %d queues remain", len(m.running), len(m.queues))
		}
	})
}
