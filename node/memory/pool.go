package memory

import (
	"context"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// A Pool is the memory that the operators of one query use. It takes memory from a Share as the
// total of its Meters rises, and keeps it until the Share is released. A query that streams pages
// of one size therefore stops competing for memory after its first pages.
//
// A Pool is safe for concurrent use.
type Pool struct {
	share   *Share
	maxWait time.Duration

	mu         sync.Mutex
	used, held int64
}

// NewPool returns a Pool that waits for up to maxWait each time it grows. It starts with half of the
// memory that every query reserves. A nil share disables accounting.
func NewPool(share *Share, maxWait time.Duration) *Pool {
	return &Pool{share: share, maxWait: maxWait, held: InitialShareBytes / 2}
}

// Held returns the reserved bytes, which cover the query's peak so far.
func (p *Pool) Held() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.held
}

// Release returns the memory that p has taken from its Share. p must not be used afterwards.
func (p *Pool) Release() { p.share.shrink(p.Held() - InitialShareBytes/2) }

// adjust adds to the counters, and returns by how much the use exceeds the reservation.
func (p *Pool) adjust(used, held int64) (missing int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used += used
	p.held += held
	return p.used - p.held
}

// A Meter counts the memory of one buffer or operator in a Pool. It is not safe for concurrent use.
type Meter struct {
	Pool  *Pool
	bytes int64
}

// GrowTo raises the meter to at least total bytes. It blocks and fails like Share.Grow.
func (m *Meter) GrowTo(ctx context.Context, total int64) error {
	more := total - m.bytes
	if more <= 0 {
		return nil
	}
	m.bytes = total
	p := m.Pool
	missing := p.adjust(more, 0)
	if missing <= 0 || p.share == nil {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, p.maxWait, outcome.ErrWaitTimeout)
	defer cancel()
	want := max(min(missing, more), minGrowBytes) // other goroutines reserve their own growth
	if err := p.share.Grow(ctx, want); err != nil {
		return err
	}
	p.adjust(0, want)
	return nil
}

// Release makes the meter's memory available to the other meters of the Pool.
func (m *Meter) Release() {
	m.Pool.adjust(-m.bytes, 0)
	m.bytes = 0
}
