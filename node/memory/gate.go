package memory

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// This file limits concurrent work whose cost is known in advance, such as parsing a statement.
// Unlike a Budget, a Gate never aborts work. Enter acquires the semaphore of the account before the
// shared one, so work that waits for its own account occupies no shared capacity.

// Gate admits work of a known cost, in order of arrival, while the costs fit into its
// capacity. One account may take half of the capacity, and its further work waits in a
// queue of its own, so one account alone cannot fill the gate.
//
// The number of client connections bounds the queues. A Gate is safe for concurrent use.
type Gate struct {
	all        *semaphore.Weighted
	perAccount int64

	mu       sync.Mutex
	accounts map[string]*accountQueue // only those with work that runs or waits
}

// accountQueue is the queue of one account.
type accountQueue struct {
	*semaphore.Weighted
	refs int // calls of Enter that wait or have not left; guarded by Gate.mu
}

// NewGate returns a gate with a capacity of at least 2, in any unit.
func NewGate(capacity int64) *Gate {
	return &Gate{all: semaphore.NewWeighted(capacity), perAccount: capacity / 2, accounts: map[string]*accountQueue{}}
}

// Enter waits until the work is admitted. The caller must call leave once when it is done.
// Work that costs more than an account may take runs alone for its account.
// If ctx ends first, Enter returns its cause.
func (g *Gate) Enter(ctx context.Context, account string, cost int64) (leave func(), err error) {
	cost = min(cost, g.perAccount)
	own := g.ref(account)
	if own.Acquire(ctx, cost) != nil {
		g.unref(account, own)
		return nil, context.Cause(ctx)
	}
	if g.all.Acquire(ctx, cost) != nil {
		own.Release(cost)
		g.unref(account, own)
		return nil, context.Cause(ctx)
	}
	return func() {
		g.all.Release(cost)
		own.Release(cost)
		g.unref(account, own)
	}, nil
}

// ref returns the queue of an account, and creates it if necessary.
func (g *Gate) ref(account string) *accountQueue {
	g.mu.Lock()
	defer g.mu.Unlock()
	own := g.accounts[account]
	if own == nil {
		own = &accountQueue{Weighted: semaphore.NewWeighted(g.perAccount)}
		g.accounts[account] = own
	}
	own.refs++
	return own
}

// unref undoes ref. The last reference removes the queue.
func (g *Gate) unref(account string, own *accountQueue) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if own.refs--; own.refs == 0 {
		delete(g.accounts, account)
	}
}
