// Package hlc implements a hybrid logical clock (HLC). Its timestamps follow the wall clock, but
// keep increasing when the wall clock stalls or goes back. The package also compares the clocks of
// a cluster to detect clock jumps.
//
// It never reads a clock. Callers pass in the time.
package hlc

import (
	"fmt"
	"math"
	"time"
)

// A Timestamp is an HLC timestamp in nanoseconds since the Unix epoch. Timestamps compare as numbers.
// Zero precedes every timestamp that a Clock issues.
//
// There is no separate logical counter. Nanoseconds allow a billion timestamps per second, far
// more than a log accepts entries, so a second timestamp in one nanosecond uses the next
// nanosecond. The range ends in the year 2554.
type Timestamp uint64

// At returns the timestamp for t, or zero if t is before 1970.
func At(t time.Time) Timestamp { return Timestamp(max(t.UnixNano(), 0)) }

// Time returns s as a time in UTC.
func (s Timestamp) Time() time.Time {
	return time.Unix(int64(s/1e9), int64(s%1e9)).UTC()
}

// Ahead returns how far s is ahead of the wall clock, or a negative duration if it is behind. A
// remote timestamp that is too far ahead must be rejected before it is passed to Clock.Next,
// because the clock never goes back.
func (s Timestamp) Ahead(wallNanos int64) time.Duration {
	wall := Timestamp(max(wallNanos, 0))
	if s >= wall {
		return time.Duration(min(s-wall, math.MaxInt64))
	}
	return -time.Duration(min(wall-s, math.MaxInt64))
}

// String formats s with all nine decimals, so that equal strings mean equal timestamps.
func (s Timestamp) String() string {
	return s.Time().Format("2006-01-02T15:04:05.000000000Z")
}

// A Clock issues the timestamps of one log. The zero value is ready to use. It is owned by the
// writer of the log and is not safe for concurrent use.
//
// Invariant: every timestamp is greater than all earlier ones and than every floor passed to Next.
type Clock struct {
	last Timestamp
}

// Next returns the timestamp for the next entry. That is wallNanos, the wall clock in Unix
// nanoseconds, raised if necessary to exceed both floor and the previous result. floor is the
// timestamp of the newest entry in the log, which a host with a different clock may have written,
// or zero if there is none.
func (c *Clock) Next(wallNanos int64, floor Timestamp) Timestamp {
	least := max(c.last, floor)
	if least == math.MaxUint64 {
		panic(fmt.Sprintf("hlc: timestamp overflow after %d (last %d, floor %d)", least, c.last, floor))
	}
	c.last = max(Timestamp(max(wallNanos, 0)), least+1)
	return c.last
}
