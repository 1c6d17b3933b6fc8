package valuealarm

import (
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// An instant is a time in Unix nanoseconds: that of a row, or of the cluster's clock. Zero means none.
//
// No two events of a series have the same instant, so the code says t+1 for "just after t", and t-1 for "just before t".
// Statements and the names of child tables contain instants as plain numbers, so the type must not get a String method.
type instant int64

// never is later than any other instant.
const never instant = math.MaxInt64

func instantOf(t time.Time) instant { return instant(t.UnixNano()) }

// instantIn converts a timestamp of a database.
func instantIn(precision sql.Precision, ts int64) instant {
	return instant(ts * int64(precision.Unit()))
}

// in returns t as a timestamp of a database. It rounds toward zero.
func (t instant) in(precision sql.Precision) int64 { return int64(t) / int64(precision.Unit()) }

func (t instant) time() time.Time { return time.Unix(0, int64(t)) }

func (t instant) add(d time.Duration) instant { return t + instant(d) }

func (t instant) sub(earlier instant) time.Duration { return time.Duration(t - earlier) }

// wholeMillis rounds t toward zero, to a time that every precision can express.
func (t instant) wholeMillis() instant { return t - t%instant(time.Millisecond) }

// A period is the time from from to to, both inclusive.
type period struct{ from, to instant }
