package memory

import (
	"container/list"
	"context"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// Gate limits concurrent work whose cost is known in advance, such as parsing a statement. Unlike a
// Budget, it never aborts work.
//
// An account holds no more than it leaves free: half of the capacity if it is alone, and a second
// account half of the rest. An account that holds nothing needs only enough free capacity, and goes before
// the others. The work of one account is admitted in order of arrival.
//
// The number of client connections bounds the queues. A Gate is safe for concurrent use.
type Gate struct {
	maxCost int64

	mu       sync.Mutex
	free     int64
	accounts map[string]*accountQueue // only those with work that runs or waits
	turns    []*accountQueue          // those with work that waits, in round-robin order
}

// accountQueue is the state of one account. Gate.mu guards it.
type accountQueue struct {
	name    string
	held    int64
	waiting list.List // of *gateRequest
}

type gateRequest struct {
	cost     int64
	admitted chan struct{} // closed under Gate.mu
}

// NewGate returns a gate with a capacity of at least 2, in any unit.
func NewGate(capacity int64) *Gate {
	return &Gate{maxCost: capacity / 2, free: capacity, accounts: map[string]*accountQueue{}}
}

// Enter waits until the work is admitted. The caller must call leave once when it is done.
// Work that costs more than an account may take runs alone for its account.
// If ctx ends first, Enter returns its cause.
func (g *Gate) Enter(ctx context.Context, account string, cost int64) (leave func(), err error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	units := min(max(cost, 1), g.maxCost)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.accounts[account] == nil {
		g.accounts[account] = &accountQueue{name: account}
	}
	q := g.accounts[account]
	if len(g.turns) == 0 && g.fitsLocked(q, units) {
		g.takeLocked(q, units)
	} else if !g.waitLocked(ctx, q, units) {
		return nil, context.Cause(ctx)
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.takeLocked(q, -units)
		g.updateLocked(q)
	}, nil
}

// waitLocked queues work, and reports whether it was admitted before ctx ended. It releases mu meanwhile.
func (g *Gate) waitLocked(ctx context.Context, q *accountQueue, cost int64) bool {
	r := &gateRequest{cost: cost, admitted: make(chan struct{})}
	element := q.waiting.PushBack(r)
	if q.waiting.Len() == 1 {
		g.turns = append(g.turns, q)
	}
	g.updateLocked(q)
	g.mu.Unlock()
	select {
	case <-r.admitted:
	case <-ctx.Done():
	}
	g.mu.Lock()
	select {
	case <-r.admitted:
		return true
	default:
		g.dequeueLocked(q, element)
		g.updateLocked(q)
		return false
	}
}

func (g *Gate) fitsLocked(q *accountQueue, cost int64) bool {
	if q.held == 0 {
		return cost <= g.free
	}
	return rate.WithinShare(q.held+cost, g.free-cost, 1)
}

func (g *Gate) takeLocked(q *accountQueue, cost int64) {
	q.held += cost
	g.free -= cost
}

// dequeueLocked removes a request, and ends the turn of its account.
func (g *Gate) dequeueLocked(q *accountQueue, element *list.Element) {
	q.waiting.Remove(element)
	g.turns = slices.DeleteFunc(g.turns, func(o *accountQueue) bool { return o == q })
	if q.waiting.Len() > 0 {
		g.turns = append(g.turns, q)
	}
}

// updateLocked admits the work that fits after a change of an account, which it forgets if it is idle.
func (g *Gate) updateLocked(changed *accountQueue) {
	if changed.held == 0 && changed.waiting.Len() == 0 {
		delete(g.accounts, changed.name)
	}
	fits := func(q *accountQueue) bool { return g.fitsLocked(q, q.first().cost) }
	for {
		i := slices.IndexFunc(g.turns, func(q *accountQueue) bool { return q.held == 0 })
		if i < 0 {
			i = slices.IndexFunc(g.turns, fits)
		}
		if i < 0 || !fits(g.turns[i]) {
			return
		}
		q := g.turns[i]
		g.takeLocked(q, q.first().cost)
		close(q.first().admitted)
		g.dequeueLocked(q, q.waiting.Front())
	}
}

func (q *accountQueue) first() *gateRequest { return q.waiting.Front().Value.(*gateRequest) }
