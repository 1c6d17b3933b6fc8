// Package memory provides admission control for statements: a Budget divides a fixed amount of
// memory among them, and a Gate limits concurrent work.
//
// A Budget belongs to a host, a Share of it to one statement, and a Reservation within that Share to
// one goroutine. A Work ties a Share to the lifetime of the statement's goroutines.
//
// The package counts the amounts that callers declare, and does not measure actual memory use.
package memory

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// A Budget is the memory shared by all statements on a host. It is safe for concurrent use.
//
// A statement reserves memory when it begins, reserves more as it grows, and releases all of it when
// it ends. If there is not enough, it waits. Running statements have priority over new ones, because
// only a statement that makes progress releases memory.
//
// Several large queries could each hold a part of the memory and deadlock waiting for more. To
// prevent that, only one large query at a time may grow into the second half of the budget. This
// query holds the large-query slot (largeQuery) until its result is ready or it ends.
//
// Every wait is bounded. A statement is stalled if it is waiting for memory, or if its client has
// stopped reading the result. When a request has waited for stallTimeout, the largest stalled
// statement is aborted, unless results that clients are reading will release more than it holds,
// and more than all unread results hold. A statement that makes progress, or has no abort function, is never aborted.
//
// A sixteenth of the total is headroom, which keeps one account from delaying the others.
//
// For example, with a total of 1,024 MiB the headroom is 64 MiB. The first matching line decides a
// request (canGrowLocked):
//
//	if the request were granted                                   decision
//	more than the total would be in use                           wait
//	the account would hold at most 32 MiB (half the headroom)     grant, ahead of the queues
//	under 64 MiB would be free, and the account has other shares  wait
//	the share stays within its initial size, or cannot be aborted grant
//	at least 576 MiB (half the total, plus headroom) stay free    grant
//	the share has the large-query slot, or can take it            grant
//	otherwise                                                     wait
type Budget struct {
	total, headroom int64

	mu         sync.Mutex
	free       int64
	held       map[string]int64    // by account
	shares     map[*Share]struct{} // shares that may be aborted
	lastAbort  time.Time           // when a query was last aborted
	largeQuery *Share              // the share that may use the second half; nil if unclaimed
	// FIFO queues of waiting requests, from running and from new statements.
	growing, beginning list.List // of *request
}

// A Share is the memory reserved by one statement.
type Share struct {
	budget  *Budget
	account string
	abort   context.CancelCauseFunc // aborts the statement; nil if it must not be aborted

	// ---- guarded by budget.mu ----
	held     int64
	aborted  bool
	waiters  int       // number of its goroutines that are waiting for memory
	ready    bool      // the client has begun to read the result
	lastRead time.Time // when the client last read part of the result; zero while the host computes
}

// request is a queued request for memory.
type request struct {
	share   *Share
	want    int64
	granted chan struct{} // closed when the request is granted
}

// stallTimeout is how long a request waits before a query is aborted. The wait is slowClientRounds
// times as long while clients are reading results, since those queries will release memory.
const (
	stallTimeout     = 2 * time.Second
	slowClientRounds = 4
)

// New returns a Budget of total bytes.
func New(total int64) *Budget {
	return &Budget{total: total, headroom: total / 16, free: total, held: map[string]int64{}, shares: map[*Share]struct{}{}}
}

// Begin reserves the first want bytes for a statement of the given account, blocking like Grow.
// If abort is not nil, the Budget may call it to abort the statement when others are starved.
func (b *Budget) Begin(ctx context.Context, account string, want int64, abort context.CancelCauseFunc) (*Share, error) {
	s := &Share{budget: b, account: account, abort: abort}
	if err := s.Grow(ctx, want); err != nil {
		return nil, err
	}
	return s, nil
}

// InitialShareBytes is the number of bytes that a query reserves when it begins.
const InitialShareBytes = 256 << 10

// Grow reserves want more bytes, blocking until they are available or ctx ends. It returns an
// *sql.Error if the share would exceed the whole budget or was aborted, or with CodeBusy if ctx ends
// with outcome.ErrWaitTimeout. It is safe for concurrent use.
func (s *Share) Grow(ctx context.Context, want int64) error {
	b := s.budget
	b.mu.Lock()
	// The large query skips the queues, and so does an account that holds little. Any other
	// request must not overtake one of the same or a higher priority.
	skipsQueues := b.largeQuery == s || b.isSmallAccountLocked(s, want)
	firstInLine := b.growing.Len() == 0 && (s.held > 0 || b.beginning.Len() == 0)
	switch {
	case s.aborted:
		b.mu.Unlock()
		return b.abortError()
	case s.held+want > b.total:
		b.mu.Unlock()
		return b.noMemoryError(fmt.Sprintf("this one needs more than %d MiB", b.total>>20))
	case (skipsQueues || firstInLine) && b.canGrowLocked(s, want):
		b.grantLocked(s, want)
		b.mu.Unlock()
		return nil
	}
	w := &request{share: s, want: want, granted: make(chan struct{})}
	queue := &b.beginning
	if s.held > 0 {
		queue = &b.growing
	}
	elem := queue.PushBack(w)
	s.waiters++
	b.grantQueuedLocked() // the requests ahead may all be waiting for the large-query slot
	b.mu.Unlock()
	err := b.wait(ctx, w, queue, elem)
	if errors.Is(err, outcome.ErrWaitTimeout) {
		err = b.busyError()
	}
	return err
}

// wait blocks until w is granted, ctx ends or the statement is aborted.
func (b *Budget) wait(ctx context.Context, w *request, queue *list.List, elem *list.Element) error {
	timer := time.NewTimer(stallTimeout)
	defer timer.Stop()
	for rounds := 1; ; rounds++ {
		var err error
		select {
		case <-w.granted:
			return nil
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-timer.C:
			if err = b.abortStalled(w.share, rounds < slowClientRounds); err == nil {
				timer.Reset(stallTimeout)
				continue
			}
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		select {
		case <-w.granted: // granted concurrently
			return nil
		default:
		}
		queue.Remove(elem)
		w.share.waiters--
		b.grantQueuedLocked() // w may have been blocking later requests
		return err
	}
}

// abortStalled aborts the stalled query that holds the most memory. It does nothing if a query was
// aborted recently and may still release memory, if b.largeQuery is not stalled, or if clients are
// reading results that hold more than both that query and all unread results. With waitForReaders, any such result is
// enough. It returns an error if the victim is caller.
func (b *Budget) abortStalled(caller *Share, waitForReaders bool) error {
	b.mu.Lock()
	largest, unreadBytes, readingBytes := b.largestStalledLocked()
	abortedRecently := time.Since(b.lastAbort) < stallTimeout
	largeQueryRuns := b.largeQuery != nil && !b.largeQuery.stalledLocked()
	readersWillRelease := largest != nil && readingBytes > max(largest.held, unreadBytes) || waitForReaders && readingBytes > 0
	if abortedRecently || largeQueryRuns || readersWillRelease || largest == nil {
		b.mu.Unlock()
		return nil
	}
	largest.aborted, b.lastAbort = true, time.Now()
	b.mu.Unlock()
	if largest == caller {
		return b.abortError()
	}
	largest.abort(b.abortError())
	return nil
}

// largestStalledLocked returns the stalled query that holds the most memory, or nil. It also returns
// the memory of the results that clients have stopped reading, and of those that they are reading.
func (b *Budget) largestStalledLocked() (largest *Share, unreadBytes, readingBytes int64) {
	for s := range b.shares {
		switch {
		case s.aborted:
		case s.stalledLocked():
			if s.unreadLocked() {
				unreadBytes += s.held
			}
			if largest == nil || s.held > largest.held {
				largest = s
			}
		case s.ready:
			readingBytes += s.held
		}
	}
	return largest, unreadBytes, readingBytes
}

// stalledLocked reports whether s waits for memory, or for a client that has stopped reading.
func (s *Share) stalledLocked() bool { return s.waiters > 0 || s.unreadLocked() }

// unreadLocked reports whether s has waited for its client for stallTimeout.
func (s *Share) unreadLocked() bool {
	return !s.lastRead.IsZero() && time.Since(s.lastRead) >= stallTimeout
}

// isSmallAccountLocked reports whether the account of s holds little, even with want more bytes.
func (b *Budget) isSmallAccountLocked(s *Share, want int64) bool {
	return b.held[s.account]+want <= b.headroom/2
}

// canGrowLocked reports whether s can grow by want bytes now. If that requires the large-query
// slot and it is free, s acquires it.
func (b *Budget) canGrowLocked(s *Share, want int64) bool {
	switch {
	case want > b.free:
		return false
	case b.isSmallAccountLocked(s, want):
		return true
	case b.free-want < b.headroom && b.held[s.account] > s.held: // the account has other statements
		return false
	case s.abort == nil, s.held+want <= InitialShareBytes:
		return true
	case b.free-want >= b.total/2+b.headroom: // the second half stays free
		return true
	case b.largeQuery == s:
		return true
	case b.largeQuery == nil:
		b.largeQuery = s
		return true
	}
	return false
}

func (b *Budget) grantLocked(s *Share, n int64) {
	b.free -= n
	s.held += n
	b.held[s.account] += n
	if s.abort != nil {
		b.shares[s] = struct{}{}
	}
}

// grantQueuedLocked grants the queued requests that can be granted, in order.
func (b *Budget) grantQueuedLocked() {
	for _, queue := range []*list.List{&b.growing, &b.beginning} {
		for e := queue.Front(); e != nil; {
			w, next := e.Value.(*request), e.Next()
			switch {
			case b.canGrowLocked(w.share, w.want):
				queue.Remove(e)
				w.share.waiters--
				b.grantLocked(w.share, w.want)
				close(w.granted)
			case w.want > b.free && (b.largeQuery == nil || b.largeQuery == w.share):
				return // keep released memory for this request
			}
			e = next
		}
	}
}

// MarkResultRead records that the result is ready and that the client is reading it. It releases the
// large-query slot.
func (s *Share) MarkResultRead() {
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	s.ready, s.lastRead = true, time.Now()
	b.releaseLargeSlotLocked(s)
}

// MarkComputing records that the client is waiting for the host. The time until the next
// MarkResultRead does not count as a stall of the client.
func (s *Share) MarkComputing() {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	s.lastRead = time.Time{}
}

// releaseLargeSlotLocked releases the large-query slot if s holds it.
func (b *Budget) releaseLargeSlotLocked(s *Share) {
	if b.largeQuery == s {
		b.largeQuery = nil
		b.grantQueuedLocked()
	}
}

// shrink releases n bytes.
func (s *Share) shrink(n int64) {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	s.shrinkLocked(n)
}

// Release returns all of the share's memory to the Budget.
func (s *Share) Release() {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	s.shrinkLocked(s.held)
}

func (s *Share) shrinkLocked(n int64) {
	b := s.budget
	s.held -= n
	b.free += n
	if b.held[s.account] -= n; b.held[s.account] == 0 {
		delete(b.held, s.account)
	}
	if s.held == 0 {
		delete(b.shares, s)
		b.releaseLargeSlotLocked(s)
	}
	b.grantQueuedLocked()
}

// Aborted returns an error if the statement was aborted to free memory, and nil otherwise.
func (s *Share) Aborted() error {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	if !s.aborted {
		return nil
	}
	return s.budget.abortError()
}

// The error codes of refusals.
const (
	// CodeNoMemory means that a statement needs more memory than it can get.
	CodeNoMemory = 0x070B
	// CodeBusy means that a statement timed out waiting for memory, was not run, and may be retried.
	CodeBusy = 0x0917
)

func (b *Budget) noMemoryError(why string) error {
	return &sql.Error{Code: CodeNoMemory, Text: fmt.Sprintf("Query buffer limit has reached: statements on a host share %d MiB (statementMemory), and %s. Narrow the time range, add a LIMIT, sort by time only, or run fewer statements at once", b.total>>20, why)}
}

func (b *Budget) abortError() error { return b.noMemoryError("this was the largest one waiting") }

// busyError returns the retryable error for a statement that timed out waiting for memory.
func (b *Budget) busyError() error {
	return &sql.Error{Code: CodeBusy, Text: fmt.Sprintf("Sync write stall: other statements are using all %d MiB of statement memory (statementMemory): try again", b.total>>20)}
}
