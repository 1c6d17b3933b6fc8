package dedup

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

const (
	period = 250 * time.Millisecond
	// periodIDs is the number of IDs in each period at which a Window keeps them all for TTL.
	periodIDs  = MaxIDs / int(TTL/period+1)
	shareRatio = 7 // see rate.WithinShare
)

// MaxTake is the most IDs for one call of Limiter.Take. It bounds how far an account exceeds its share.
const MaxTake = 128

// A Limiter keeps one account from pushing the IDs of another out of a Window before their TTL. The log
// has no accounts, so the leader limits the rate of new IDs instead. An account that has been the only
// writer for TTL is not limited.
//
// The zero value is ready for use. A Limiter is not safe for concurrent use.
type Limiter struct {
	last        string    // the account that wrote last
	lastExpiry  time.Time // of its newest ID
	otherExpiry time.Time // of the newest ID of any other account

	periodEnd time.Time
	free      int            // IDs that are left in this period
	taken     map[string]int // in this period, by account
}

// Take counts n IDs of an account and returns zero, or returns how long to wait before the next call.
// It always accepts an account's first call in a period.
func (l *Limiter) Take(now time.Time, account string, n int) time.Duration {
	if account != l.last {
		l.last, l.otherExpiry = account, l.lastExpiry
	}
	l.lastExpiry = now.Add(TTL)
	if now.After(l.otherExpiry) {
		return 0
	}
	if !now.Before(l.periodEnd) {
		l.periodEnd = now.Add(period)
		l.free = periodIDs
		l.taken = map[string]int{}
	}
	if taken := l.taken[account]; taken > 0 && !rate.WithinShare(taken+n, l.free-n, shareRatio) {
		return l.periodEnd.Sub(now)
	}
	l.taken[account] += n
	l.free -= n
	return 0
}
