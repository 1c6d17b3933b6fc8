// Package memory provides admission control for statements: a Budget divides a fixed amount of
// memory among them, and a Gate limits concurrent work.
//
// A Budget belongs to a host, and a Share of it to one statement. The Share pays for the statement's
// allocators (package alloc). A Work ties a Share to the lifetime of the statement's goroutines.
// WatchHeap is the backstop for memory that was not charged, and a GCTuner paces the garbage collector.
package memory

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/outcome"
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
// Each account has a guarantee: half of the total, divided by the number of accounts that want
// memory, and at most a quarter.
// A sixteenth of the total is headroom, so that an account that holds little does not wait at all.
//
// Every wait is bounded. When a request has waited for stallTimeout, other accounts lose what they hold
// beyond their guarantee (reclaimLocked). If there is nothing to reclaim, a stalled statement is aborted:
// one that is waiting for memory, or whose client has stopped reading (abortStalledLocked).
// A statement without an abort function is never aborted.
//
// For example, with a total of 1,024 MiB the headroom is 64 MiB. The first matching line decides a
// request (canGrowLocked):
//
//	if the request were granted                                   decision
//	more than the total would be in use                           wait
//	the account would hold at most 32 MiB (half the headroom)     grant, ahead of the queues
//	under 64 MiB would be free, and the account has other shares  wait
//	the account stays within its guarantee                        grant
//	the share stays within its initial size, or cannot be aborted grant
//	at least 576 MiB (half the total, plus headroom) stay free    grant
//	the share has the large-query slot, or can take it            grant
//	otherwise                                                     wait
type Budget struct {
	total, headroom int64
	maxWait         time.Duration // of one allocation
	busy            chan struct{} // wakes WatchHeap when a statement begins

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
	spare   atomic.Int64            // the part of held that is available to Take

	// ---- guarded by budget.mu ----
	held     int64
	aborted  error     // why it was aborted, or nil
	waiters  int       // number of its goroutines that are waiting for memory
	ready    bool      // the client has begun to read the result
	lastRead time.Time // when the client last read part of the result; zero while the host computes

	restricted  bool  // see Restrict
	heapAtStart int64 // the live heap when it was restricted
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

// New returns a Budget of total bytes, in which an allocation waits for up to maxWait.
func New(total int64, maxWait time.Duration) *Budget {
	return &Budget{
		total: total, headroom: total / 16, maxWait: maxWait, busy: make(chan struct{}, 1),
		free: total, held: map[string]int64{}, shares: map[*Share]struct{}{},
	}
}

// Begin reserves the first want bytes for a statement of the given account, blocking like Grow.
// If abort is not nil, the Budget may call it to abort the statement when others are starved.
// abort must not block. Up to half of InitialShareBytes of want are available to Take; the rest covers
// what the statement holds without an allocator, such as its stack and its syntax tree.
func (b *Budget) Begin(ctx context.Context, account string, want int64, abort context.CancelCauseFunc) (*Share, error) {
	s := &Share{budget: b, account: account, abort: abort}
	if err := s.Grow(ctx, want); err != nil {
		return nil, err
	}
	s.spare.Store(min(want, InitialShareBytes/2))
	select {
	case b.busy <- struct{}{}:
	default:
	}
	return s, nil
}

// InitialShareBytes is the number of bytes that a query reserves when it begins.
const InitialShareBytes = 256 << 10

// Grow reserves want more bytes, blocking until they are available or ctx ends. It returns an
// *sql.Error if the share would exceed the whole budget or was aborted, or with errcode.Busy if ctx ends
// with outcome.ErrWaitTimeout. It is safe for concurrent use.
func (s *Share) Grow(ctx context.Context, want int64) error {
	b := s.budget
	b.mu.Lock()

	// The large query skips the queues, and so does an account that holds little. Any other
	// request must not overtake one of the same or a higher priority.
	skipsQueues := b.largeQuery == s || b.isSmallAccountLocked(s, want)
	firstInLine := b.growing.Len() == 0 && (s.held > 0 || b.beginning.Len() == 0)
	if err := cmp.Or(s.aborted, s.checkLimitLocked(want)); err != nil {
		b.mu.Unlock()
		return err
	}
	mayAsk := skipsQueues || firstInLine
	if mayAsk && b.canGrowLocked(s, want) {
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

	// A statement that only waits must not keep other statements from using its CPU slot.
	cpu.Release(ctx)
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
			if err = b.makeRoom(w, rounds < slowClientRounds); err == nil {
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

// makeRoom aborts statements for a request that has waited too long. It returns an error if the
// request's own statement is among them.
func (b *Budget) makeRoom(w *request, waitForReaders bool) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reclaimLocked(w)
	b.abortStalledLocked(waitForReaders)
	return w.share.aborted
}

// reclaimLocked aborts statements of the other accounts that exceed their guarantee: first their unread
// results, and then, if w is within its own guarantee, their largest statements.
func (b *Budget) reclaimLocked(w *request) {
	missing, kept := w.want+b.headroom-b.free, maps.Clone(b.held)
	var unread, active []*Share
	for s := range b.shares {
		switch {
		case s.aborted != nil:
			missing -= s.held
			kept[s.account] -= s.held
		case s.account == w.share.account:
		case s.unreadLocked():
			unread = append(unread, s)
		case b.isGuaranteedLocked(w.share, w.want):
			active = append(active, s)
		}
	}
	if missing <= 0 {
		return
	}

	missing += b.headroom // so that the statement's next requests do not wait again
	slices.SortFunc(unread, b.compareSizeLocked)
	slices.SortFunc(active, b.compareSizeLocked)
	for _, s := range slices.Backward(slices.Concat(active, unread)) {
		if missing > 0 && kept[s.account] > b.guaranteeLocked(w.share) {
			s.abortLocked(b.noMemoryError("this account held more than its share while another was waiting"))
			missing -= s.held
			kept[s.account] -= s.held
		}
	}
}

// abortStalledLocked aborts the largest stalled query. It does nothing if a query was aborted recently
// and may still release memory, if b.largeQuery is not stalled, or if clients are reading results that
// hold more than both that query and all unread results. With waitForReaders, any such result is enough.
func (b *Budget) abortStalledLocked(waitForReaders bool) {
	largest, unreadBytes, readingBytes := b.largestStalledLocked()
	switch {
	case largest == nil, time.Since(b.lastAbort) < stallTimeout:
	case b.largeQuery != nil && !b.largeQuery.stalledLocked():
	case readingBytes > max(largest.held, unreadBytes):
	case waitForReaders && readingBytes > 0:
	default:
		largest.abortLocked(b.noMemoryError("this was the largest one waiting"))
	}
}

func (s *Share) abortLocked(cause error) {
	s.aborted = cause
	s.budget.lastAbort = time.Now()
	s.abort(cause)
}

// compareSizeLocked orders shares by the memory of their accounts, and then by their own.
func (b *Budget) compareSizeLocked(x, y *Share) int {
	return cmp.Or(cmp.Compare(b.held[x.account], b.held[y.account]), cmp.Compare(x.held, y.held))
}

// largestStalledLocked returns the largest stalled query by compareSizeLocked, or nil. It also returns
// the memory of the results that clients have stopped reading, and of those that they are reading.
func (b *Budget) largestStalledLocked() (largest *Share, unreadBytes, readingBytes int64) {
	for s := range b.shares {
		switch {
		case s.aborted != nil:
		case s.stalledLocked():
			if s.unreadLocked() {
				unreadBytes += s.held
			}
			if largest == nil || b.compareSizeLocked(s, largest) > 0 {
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

// guaranteeLocked returns the guarantee of each account, while the account of s wants memory.
func (b *Budget) guaranteeLocked(s *Share) int64 {
	accounts := int64(len(b.held))
	if b.held[s.account] == 0 {
		accounts++
	}
	return b.total / 2 / max(accounts, 2)
}

// isGuaranteedLocked reports whether the account of s is within its guarantee, even with want more bytes.
func (b *Budget) isGuaranteedLocked(s *Share, want int64) bool {
	return b.held[s.account]+want <= b.guaranteeLocked(s)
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
	case b.isGuaranteedLocked(s, want):
		return true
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

// grantQueuedLocked grants the queued requests that can be granted, first those within a guarantee.
func (b *Budget) grantQueuedLocked() {
	b.grantInOrderLocked(true)
	b.grantInOrderLocked(false)
}

func (b *Budget) grantInOrderLocked(onlyGuaranteed bool) {
	for _, queue := range []*list.List{&b.growing, &b.beginning} {
		for e := queue.Front(); e != nil; {
			w, next := e.Value.(*request), e.Next()
			switch {
			case onlyGuaranteed && !b.isGuaranteedLocked(w.share, w.want):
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

// Release returns all of the share's memory to the Budget.
func (s *Share) Release() {
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if s.held == 0 {
		return
	}
	b.free += s.held
	b.held[s.account] -= s.held
	if b.held[s.account] == 0 {
		delete(b.held, s.account)
	}
	s.held = 0
	delete(b.shares, s)
	b.releaseLargeSlotLocked(s)
	b.grantQueuedLocked()
}

// Aborted returns an error if the statement was aborted to free memory, and nil otherwise.
func (s *Share) Aborted() error {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	return s.aborted
}

func (b *Budget) noMemoryError(why string) error {
	return &sql.Error{Code: errcode.NoMemory, Text: fmt.Sprintf(
		"Query buffer limit has reached: statements on a host share %d MiB (statementMemory), and %s. "+
			"Narrow the time range, select fewer rows or groups, add a LIMIT, sort by time only, "+
			"run fewer statements at once, or raise statementMemory",
		b.total>>20, why)}
}

// busyError returns the retryable error for a statement that timed out waiting for memory.
func (b *Budget) busyError() error {
	return &sql.Error{Code: errcode.Busy, Text: fmt.Sprintf(
		"Sync write stall: other statements are using all %d MiB of statement memory (statementMemory): try again", b.total>>20)}
}
