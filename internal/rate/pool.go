package rate

import "sync"

// Pool divides a resource among accounts, and refuses what exceeds a share.
// It is safe for concurrent use.
type Pool struct {
	ratio int64 // see WithinShare

	mu   sync.Mutex
	free int64
	held map[string]int64 // by account
}

// NewPool returns a Pool of total units.
func NewPool(total, ratio int64) *Pool {
	return &Pool{ratio: ratio, free: total, held: map[string]int64{}}
}

// Reserve takes n units for an account, and reports whether they were available.
func (p *Pool) Reserve(account string, n int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !WithinShare(p.held[account]+n, p.free-n, p.ratio) {
		return false
	}
	p.held[account] += n
	p.free -= n
	return true
}

// Release undoes Reserve.
func (p *Pool) Release(account string, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free += n
	p.held[account] -= n
	if p.held[account] == 0 {
		delete(p.held, account)
	}
}

// Used returns the units that all accounts hold.
func (p *Pool) Used() (n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, held := range p.held {
		n += held
	}
	return n
}
