package api

import (
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// budget divides a resource among accounts: bytes of request bodies, or requests in progress.
// It is safe for concurrent use.
type budget struct {
	ratio int64 // see rate.WithinShare

	mu   sync.Mutex
	free int64
	held map[string]int64 // by account
}

const (
	bodyRatio    = 1 // one account gets half of the bytes
	requestRatio = 7 // one account gets 7/8 of the requests, because many hosts have only one writer
)

func newBudget(total, ratio int64) *budget {
	return &budget{ratio: ratio, free: total, held: map[string]int64{}}
}

// reserve takes n units for an account, and reports whether they were available.
func (b *budget) reserve(account string, n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !rate.WithinShare(b.held[account]+n, b.free-n, b.ratio) {
		return false
	}
	b.held[account] += n
	b.free -= n
	return true
}

func (b *budget) release(account string, n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free += n
	if b.held[account] -= n; b.held[account] == 0 {
		delete(b.held, account)
	}
}
