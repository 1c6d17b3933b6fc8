// Package rate calculates delays: exponential backoff for retries, and a token bucket for
// rate limits. It also divides a pool among its users.
// It never reads the clock or sleeps, so pure state machines can use it.
package rate

import "time"

// Backoff is a sequence of delays that starts at Min and doubles until it reaches Max.
// Min must be positive and at most Max. The caller keeps the position in the sequence,
// either as the previous delay or as a count.
type Backoff struct {
	Min, Max time.Duration
}

// Next returns the delay that follows previous. Next(0) is Min.
func (b Backoff) Next(previous time.Duration) time.Duration {
	if previous > b.Max/2 {
		return b.Max
	}
	return max(2*previous, b.Min)
}

// Delay returns the delay that follows n earlier ones. Delay(0) is Min.
func (b Backoff) Delay(n int) time.Duration {
	d := b.Min
	for ; n > 0 && d < b.Max; n-- {
		d = b.Next(d)
	}
	return d
}

// Bucket is a token bucket that measures tokens by the time needed to refill them: at
// 10 MB/s, one megabyte costs 100 ms. The rate may therefore change between calls. The
// caller enforces the burst size by comparing it with Debt. This form is known as the
// generic cell rate algorithm.
//
// The zero value is a full bucket. A Bucket is not safe for concurrent use.
type Bucket struct {
	fullAt time.Time
}

// Debt returns the time from now until the bucket is full again.
func (b *Bucket) Debt(now time.Time) time.Duration {
	return max(b.fullAt.Sub(now), 0)
}

// Take removes tokens worth cost, however large the debt is. A negative cost returns tokens.
func (b *Bucket) Take(now time.Time, cost time.Duration) {
	b.fullAt = now.Add(b.Debt(now) + cost)
}

// WithinShare reports whether one user of a shared pool may hold held units while free units remain.
// It may hold ratio times as much as remains free. One user therefore gets at most ratio/(ratio+1) of
// the pool, and always leaves something to the others. This is the dynamic threshold of Choudhury and
// Hahne (IEEE/ACM Transactions on Networking, 1998).
func WithinShare[N int | int64](held, free, ratio N) bool { return held <= ratio*free }
