// Package cpu limits how many goroutines compute queries at a time.
//
// Go's scheduler has no priorities. Beside 200 busy goroutines on two cores, a heartbeat waits a second
// for each step of its way. So a query computes only while it holds one of a few slots. Raft and writes
// need none, and find the run queue almost empty.
//
// Each goroutine of a query has a worker, which travels in its context:
//
//	        Yield              a slot is free
//	idle ─────────▶ waiting ◀═════════════════▶ running
//	  ▲                       Yield, after a       │
//	  │                       time slice           │
//	  └──────── Release, or maxHold has passed ────┘
//
// The goroutine calls Yield between batches, and Release before it blocks or ends. Both do nothing for a
// context without a worker.
//
// Accounts take turns. Within an account, the turns alternate between the query that has used the least
// time, so that a short query overtakes long ones, and the worker that has waited longest, so that none starves.
package cpu

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// timeSlice is how long a worker keeps its slot while others wait.
	timeSlice = 2 * time.Millisecond
	// maxHold is how long others wait for a worker that does not yield. Such a worker is blocked, for
	// example by a hung disk, and loses its slot.
	maxHold = 500 * time.Millisecond
)

// A Scheduler has the slots of one host. The memory that each query reserves bounds its queues.
// It is safe for concurrent use.
type Scheduler struct {
	slots     int
	contended atomic.Bool // a worker is waiting; written under mu

	mu       sync.Mutex
	running  []*worker
	queues   []*queue    // of the accounts with waiting workers, in the order of their turns
	watchdog *time.Timer // calls revoke; nil unless contended
}

// queue holds the waiting workers of one account, in order of arrival. It is not empty.
type queue struct {
	account    string
	waiting    []*worker
	oldestNext bool
}

// query is the state that the workers of one query share.
type query struct {
	scheduler *Scheduler
	account   string
	used      time.Duration // the time in slots; guarded by Scheduler.mu
}

// worker is one goroutine of a query.
type worker struct {
	*query
	hasSlot atomic.Bool // written under Scheduler.mu
	since   time.Time   // when it got the slot; written only during its own Yield
	granted chan struct{}
}

type workerKey struct{}

func workerOf(ctx context.Context) *worker {
	w, _ := ctx.Value(workerKey{}).(*worker)
	return w
}

// NewScheduler returns a Scheduler with at least one slot.
func NewScheduler(slots int) *Scheduler { return &Scheduler{slots: max(1, slots)} }

// Slots returns the number of slots.
func (s *Scheduler) Slots() int { return s.slots }

// Begin returns the context for a query of an account. If ctx belongs to a query, the new one is a part
// of it, and Begin returns ctx.
func (s *Scheduler) Begin(ctx context.Context, account string) context.Context {
	if w := workerOf(ctx); w != nil && w.scheduler == s {
		return ctx
	}
	return context.WithValue(ctx, workerKey{}, &worker{query: &query{scheduler: s, account: account}})
}

// AddUsed records that the query has computed for d before it began on this host.
func AddUsed(ctx context.Context, d time.Duration) {
	if w := workerOf(ctx); w != nil {
		w.scheduler.mu.Lock()
		defer w.scheduler.mu.Unlock()
		w.used += d
	}
}

// Fork returns the context for a further goroutine of a query.
func Fork(ctx context.Context) context.Context {
	w := workerOf(ctx)
	if w == nil {
		return ctx
	}
	return context.WithValue(ctx, workerKey{}, &worker{query: w.query})
}

// Yield blocks until the goroutine may compute its next batch. It returns the cause of ctx if that has
// ended. Calls for one worker must not be concurrent.
func Yield(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	w := workerOf(ctx)
	if w == nil || w.mayContinue() {
		return nil
	}
	if w.scheduler.request(w) {
		return nil
	}
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
		w.scheduler.withdraw(w)
		return context.Cause(ctx)
	}
}

func (w *worker) mayContinue() bool {
	if !w.hasSlot.Load() {
		return false
	}
	return !w.scheduler.contended.Load() || time.Since(w.since) < timeSlice
}

// Release gives up the goroutine's slot, if it has one, until its next Yield.
func Release(ctx context.Context) {
	w := workerOf(ctx)
	if w == nil || !w.hasSlot.Load() {
		return
	}
	s := w.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopLocked(w)
	s.grantLocked()
}

// request ends the turn of w, and asks for the next. Unless it returns true, w must wait for w.granted.
func (s *Scheduler) request(w *worker) (running bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopLocked(w)
	if len(s.queues) == 0 && len(s.running) < s.slots {
		s.startLocked(w)
		return true
	}
	i := slices.IndexFunc(s.queues, func(q *queue) bool { return q.account == w.account })
	if i < 0 {
		i = len(s.queues)
		s.queues = append(s.queues, &queue{account: w.account})
	}
	w.granted = make(chan struct{})
	s.queues[i].waiting = append(s.queues[i].waiting, w)
	s.grantLocked()
	return false
}

// withdraw cancels the request of w, which may just have been granted.
func (s *Scheduler) withdraw(w *worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queues = slices.DeleteFunc(s.queues, func(q *queue) bool {
		q.waiting = without(q.waiting, w)
		return len(q.waiting) == 0
	})
	s.stopLocked(w)
	s.grantLocked()
}

// revoke takes the slots of the workers that have not yielded for maxHold.
func (s *Scheduler) revoke() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watchdog == nil {
		return
	}
	s.watchdog.Reset(maxHold)
	for _, w := range slices.Clone(s.running) {
		if time.Since(w.since) >= maxHold {
			s.stopLocked(w)
		}
	}
	s.grantLocked()
}

// grantLocked gives the free slots to waiting workers.
func (s *Scheduler) grantLocked() {
	for len(s.queues) > 0 && len(s.running) < s.slots {
		q := s.queues[0]
		w := q.pop()
		s.queues = slices.Delete(s.queues, 0, 1)
		if len(q.waiting) > 0 {
			s.queues = append(s.queues, q)
		}
		s.startLocked(w)
		close(w.granted)
	}
	contended := len(s.queues) > 0
	if s.contended.Swap(contended) == contended {
		return
	}
	if contended {
		s.watchdog = time.AfterFunc(maxHold, s.revoke)
	} else {
		s.watchdog.Stop()
		s.watchdog = nil
	}
}

// pop removes and returns the worker that has the account's next turn.
func (q *queue) pop() *worker {
	w := q.waiting[0]
	if !q.oldestNext {
		w = slices.MinFunc(q.waiting, func(a, b *worker) int { return cmp.Compare(a.used, b.used) })
	}
	q.oldestNext = !q.oldestNext
	q.waiting = without(q.waiting, w)
	return w
}

func (s *Scheduler) startLocked(w *worker) {
	w.since = time.Now()
	w.hasSlot.Store(true)
	s.running = append(s.running, w)
}

func (s *Scheduler) stopLocked(w *worker) {
	if w.hasSlot.Swap(false) {
		w.used += time.Since(w.since)
		s.running = without(s.running, w)
	}
}

func without(list []*worker, w *worker) []*worker {
	if i := slices.Index(list, w); i >= 0 {
		return slices.Delete(list, i, i+1)
	}
	return list
}
