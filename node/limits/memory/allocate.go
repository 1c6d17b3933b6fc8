package memory

import (
	"context"

	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file lets a Share pay for the allocations of its statement, as an alloc.Budget. The Share grows
// with them, and keeps its size until it is released. A query that streams pages of one size therefore
// stops competing for memory after its first pages.

// minGrowBytes is the least that a Share grows by for an allocation, so that it rarely locks the Budget.
const minGrowBytes = 256 << 10

// Take implements alloc.Budget. It fails like Grow, and waits for at most the Budget's maxWait.
// It also calls cpu.Yield, so that any loop that allocates can be preempted and cancelled.
func (s *Share) Take(ctx context.Context, bytes int64) error {
	if err := cpu.Yield(ctx); err != nil {
		return err
	}
	return s.take(ctx, bytes)
}

func (s *Share) take(ctx context.Context, bytes int64) error {
	spare := s.takeSpare(bytes)
	if spare == bytes {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, s.budget.maxWait, outcome.ErrWaitTimeout)
	defer cancel()
	more := max(bytes-spare, minGrowBytes)
	if err := s.Grow(ctx, more); err != nil {
		s.Return(spare)
		return err
	}
	s.Return(spare + more - bytes)
	return nil
}

// takeSpare removes up to the given bytes from s.spare, and returns how many.
func (s *Share) takeSpare(bytes int64) int64 {
	for {
		spare := s.spare.Load()
		taken := min(spare, bytes)
		if s.spare.CompareAndSwap(spare, spare-taken) {
			return taken
		}
	}
}

// Return implements alloc.Budget.
func (s *Share) Return(bytes int64) { s.spare.Add(bytes) }

// An Allowance is the alloc.Budget of a write. The bytes at which a Gate has admitted the write pay first,
// so that most writes never wait for queries. The Share holds only the excess.
type Allowance struct{ *Share }

// Allow returns an Allowance, which the caller must release. The writes of an account count as a further
// account, with its own guarantee. Aborting one only makes its next request for memory fail.
func (b *Budget) Allow(account string, admitted int64) Allowance {
	s := &Share{budget: b, account: "writes of " + account, abort: func(error) {}}
	s.spare.Store(min(admitted, b.total/4)) // no Gate holds more for one write
	return Allowance{s}
}

// Take is like Share.Take, but a write needs no CPU slot.
func (a Allowance) Take(ctx context.Context, bytes int64) error { return a.take(ctx, bytes) }

// Held returns the reserved bytes, which cover the statement's peak so far.
func (s *Share) Held() int64 {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	return s.held
}

// Held returns the bytes that all statements have reserved.
func (b *Budget) Held() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.total - b.free
}
