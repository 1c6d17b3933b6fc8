// Package memory shares out the memory that all statements of a host may take together.
//
// It counts what they say that they take, and measures nothing.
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

// Budget is the memory that all statements of this host share. A statement takes some
// when it begins, more as it grows, and gives all of it back at its end. When there is
// none left it waits: one that has begun comes first, since only one that gets on
// gives something back.
//
// The second half is for one large query at a time: those that have taken parts of the
// first half would else wait for each other with nothing left for any. So what needs
// less than half gets on, in turn.
//
// No wait is for ever. When nothing comes free for a while, one query is ended: of those
// that wait for memory themselves, or for a client that is slow to read, the one that
// holds most. So neither two that wait for each other nor one that nobody reads stop the
// rest, and who gets on is left alone. An INSERT is never ended for this; it is small and
// over soon.
//
// A sixteenth of the total is headroom, which keeps one account from delaying the others.
// An account with several statements must leave the headroom free; only a statement that is
// alone in its account may take everything. An account that holds no more than half of the
// headroom gets free memory at once, without queueing and without the turn.
type Budget struct {
	total, headroom int64

	mu     sync.Mutex
	free   int64
	held   map[string]int64    // by account
	shares map[*Share]struct{} // of those that may be ended
	ended  time.Time           // when a query was last ended
	turn   *Share              // who may take of the second half; nil: whoever comes
	// Who waits, the first come first.
	growing, beginning list.List // of *wish
}

// Share is what one statement holds.
type Share struct {
	budget  *Budget
	account string
	end     context.CancelCauseFunc // ends the statement; nil: it must not be

	// ---- guarded by budget.mu ----
	held  int64
	ended bool
	waits int       // for memory, in so many goroutines
	ready bool      // all that is left is to write its answer
	moved time.Time // when somebody last read of that
}

// wish is memory that a share waits for.
type wish struct {
	share   *Share
	want    int64
	granted chan struct{} // closed when it has it
}

// stall is how long nothing may come free before a query is ended. It is so many times as
// long while others read their answers, and will give something back.
const (
	stall         = 2 * time.Second
	patientRounds = 4
)

// New is a budget of so many bytes.
func New(total int64) *Budget {
	return &Budget{total: total, headroom: total / 16, free: total, held: map[string]int64{}, shares: map[*Share]struct{}{}}
}

// Begin gives a statement of an account its first share. end, if not nil, is how to end it
// when it holds most and others wait.
func (b *Budget) Begin(ctx context.Context, account string, want int64, end context.CancelCauseFunc) (*Share, error) {
	s := &Share{budget: b, account: account, end: end}
	if err := s.Grow(ctx, want); err != nil {
		return nil, err
	}
	return s, nil
}

// FirstShare is the memory with which a query begins.
const FirstShare = 256 << 10

// step is the least by which a share grows, so that it seldom does.
const step = 1 << 20

// Grow takes more. Several goroutines of a statement may do so at once.
func (s *Share) Grow(ctx context.Context, want int64) error {
	b := s.budget
	b.mu.Lock()
	switch {
	case s.ended:
		b.mu.Unlock()
		return b.tooMuch()
	case s.held+want > b.total:
		b.mu.Unlock()
		return b.refusal(fmt.Sprintf("this one needs more than %d MiB", b.total>>20))
	case (b.turn == s || b.lightLocked(s, want) || b.growing.Len() == 0 && (s.held > 0 || b.beginning.Len() == 0)) && b.mayLocked(s, want):
		b.grantLocked(s, want)
		b.mu.Unlock()
		return nil
	}
	w := &wish{share: s, want: want, granted: make(chan struct{})}
	line := &b.beginning
	if s.held > 0 {
		line = &b.growing
	}
	place := line.PushBack(w)
	s.waits++
	b.serveLocked() // those before it may all wait for their turn
	b.mu.Unlock()
	err := b.wait(ctx, w, line, place)
	if errors.Is(err, outcome.ErrWaited) {
		err = b.busy()
	}
	return err
}

// wait waits until a wish is granted, or can't be.
func (b *Budget) wait(ctx context.Context, w *wish, line *list.List, place *list.Element) error {
	timer := time.NewTimer(stall)
	defer timer.Stop()
	for rounds := 1; ; rounds++ {
		var err error
		select {
		case <-w.granted:
			return nil
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-timer.C:
			if err = b.relieve(w.share, rounds < patientRounds); err == nil {
				timer.Reset(stall)
				continue
			}
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		select {
		case <-w.granted: // at the same moment
			return nil
		default:
		}
		line.Remove(place)
		w.share.waits--
		b.serveLocked() // it may have kept others waiting
		return err
	}
}

// relieve ends the query that holds most of those that stand still. It leaves all alone
// if one has just been ended, which may still give its memory back, if the one whose
// turn it is gets on, or, when patient, if somebody reads an answer. An error means that
// the one that asks is to end.
func (b *Budget) relieve(asks *Share, patient bool) error {
	b.mu.Lock()
	most, read := b.standingLocked()
	if time.Since(b.ended) < stall || b.turn != nil && b.turn.waits == 0 || patient && read || most == nil {
		b.mu.Unlock()
		return nil
	}
	most.ended, b.ended = true, time.Now()
	b.mu.Unlock()
	if most == asks {
		return b.tooMuch()
	}
	most.end(b.tooMuch())
	return nil
}

// standingLocked is the query that holds most of those that stand still, if one does,
// and whether there is an answer that somebody reads.
func (b *Budget) standingLocked() (most *Share, read bool) {
	for s := range b.shares {
		slow := time.Since(s.moved) >= stall
		read = read || s.ready && !slow
		if !s.ended && (s.waits > 0 || s.ready && slow) && (most == nil || s.held > most.held) {
			most = s
		}
	}
	return most, read
}

// lightLocked reports whether the account of s holds little, even with want more bytes.
func (b *Budget) lightLocked(s *Share, want int64) bool {
	return b.held[s.account]+want <= b.headroom/2
}

// mayLocked reports whether a share can grow now. If that takes a turn it has it then.
func (b *Budget) mayLocked(s *Share, want int64) bool {
	switch {
	case want > b.free:
		return false
	case b.lightLocked(s, want):
		return true
	case b.free-want < b.headroom && b.held[s.account] > s.held:
		return false
	case s.end == nil || s.held+want <= FirstShare || b.free-want >= b.total/2+b.headroom || b.turn == s:
		return true
	case b.turn == nil:
		b.turn = s
		return true
	}
	return false
}

func (b *Budget) grantLocked(s *Share, n int64) {
	b.free -= n
	s.held += n
	b.held[s.account] += n
	if s.end != nil {
		b.shares[s] = struct{}{}
	}
}

// serveLocked grants what can be granted, in turn.
func (b *Budget) serveLocked() {
	for _, line := range []*list.List{&b.growing, &b.beginning} {
		for e := line.Front(); e != nil; {
			w, next := e.Value.(*wish), e.Next()
			switch {
			case b.mayLocked(w.share, w.want):
				line.Remove(e)
				w.share.waits--
				b.grantLocked(w.share, w.want)
				close(w.granted)
			case w.want > b.free && (b.turn == nil || b.turn == w.share):
				return // what comes free is for this one
			}
			e = next
		}
	}
}

// Progress notes that the answer is there, and that somebody reads it.
func (s *Share) Progress() {
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	s.ready, s.moved = true, time.Now()
	b.passLocked(s)
}

// passLocked gives the turn to the next.
func (b *Budget) passLocked(s *Share) {
	if b.turn == s {
		b.turn = nil
		b.serveLocked()
	}
}

// shrink gives some back.
func (s *Share) shrink(n int64) {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	s.shrinkLocked(n)
}

// Release gives everything back.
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
		b.passLocked(s)
	}
	b.serveLocked()
}

// GivenUp says why the statement was given up for the sake of others; nil: it was not.
func (s *Share) GivenUp() error {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	if !s.ended {
		return nil
	}
	return s.budget.tooMuch()
}

// The error codes of refusals.
const (
	codeNoMemory = 0x070B
	// CodeBusy means that a statement has waited in vain, was not run, and may be sent again.
	CodeBusy = 0x0917
)

func (b *Budget) refusal(why string) error {
	return &sql.Error{Code: codeNoMemory, Text: fmt.Sprintf("Query buffer limit has reached: all statements of a host may take %d MiB (statementMemory), and %s. Narrow the range of time, add a LIMIT, sort by time only, or run fewer at once", b.total>>20, why)}
}

func (b *Budget) tooMuch() error { return b.refusal("of those that waited this one held most") }

// busy refuses a statement that has waited in vain: nothing of it is done, and it may
// come again.
func (b *Budget) busy() error {
	return &sql.Error{Code: CodeBusy, Text: fmt.Sprintf("Sync write stall: other statements have taken all memory that there is for them, %d MiB (statementMemory): try again", b.total>>20)}
}

// Account is what one goroutine of a query has taken of its share.
type Account struct {
	Share *Share // nil: nobody counts
	held  int64
}

// Need makes sure that the account has so many bytes.
func (a *Account) Need(ctx context.Context, total int64) error {
	if a.Share == nil || total <= a.held {
		return nil
	}
	more := max(total-a.held, step)
	if err := a.Share.Grow(ctx, more); err != nil {
		return err
	}
	a.held += more
	return nil
}

// More is Need for whoever counts only what comes on top. Several goroutines may call
// the function at once.
func (a *Account) More(ctx context.Context) func(bytes int64) error {
	var mu sync.Mutex
	var used int64
	return func(bytes int64) error {
		mu.Lock()
		defer mu.Unlock()
		used += bytes
		return a.Need(ctx, used)
	}
}

// Held returns the bytes that the account has taken.
func (a *Account) Held() int64 { return a.held }

// Keep leaves up to so many bytes with the share, which then holds them until it is
// released, and gives back the rest. The account is empty afterwards.
func (a *Account) Keep(bytes int64) {
	a.held -= min(a.held, bytes)
	a.Release()
}

// Release gives everything back.
func (a *Account) Release() {
	if a.Share != nil && a.held > 0 {
		a.Share.shrink(a.held)
		a.held = 0
	}
}
