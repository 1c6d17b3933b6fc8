// Package hlc keeps hybrid logical time: stamps that follow the wall clock
// where it behaves and go on rising where it does not.
//
// It reads no clock: whoever asks for a stamp says what time the wall shows.
package hlc

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Stamp is one moment of hybrid time: nanoseconds since 1970 in UTC. Stamps are
// compared as numbers. Zero is before every stamp that a Clock gives.
//
// A stamp has no counter beside its time. Nanoseconds leave room for a thousand
// million stamps a second, far more than one log takes entries, so a clock that
// must give two stamps in one nanosecond borrows the next one. The number lasts
// until the year 2554.
type Stamp uint64

// At is the stamp of an instant; everything before 1970 is zero.
func At(t time.Time) Stamp { return Stamp(max(t.UnixNano(), 0)) }

// Time is the instant of s, in UTC.
func (s Stamp) Time() time.Time {
	return time.Unix(int64(s/1e9), int64(s%1e9)).UTC()
}

// Ahead is how far s lies after the wall clock, negative if it lies before. A
// stamp from elsewhere that is too far ahead must be refused before it becomes
// a floor: a floor is for ever.
func (s Stamp) Ahead(wallNanos int64) time.Duration {
	wall := Stamp(max(wallNanos, 0))
	if s >= wall {
		return time.Duration(min(s-wall, math.MaxInt64))
	}
	return -time.Duration(min(wall-s, math.MaxInt64))
}

// String is the instant with all nine decimals, so that equal text means equal
// stamps.
func (s Stamp) String() string {
	return s.Time().Format("2006-01-02T15:04:05.000000000Z")
}

// Clock gives the stamps of one log. Its zero value is ready for use. It is
// owned by whoever writes the log; it is not safe for concurrent use.
//
// Invariant: every stamp is greater than all that the clock gave before and
// than every floor it was ever handed.
type Clock struct {
	last Stamp
}

// Next is the stamp of the next entry: what the wall clock shows, in
// nanoseconds since 1970, unless that is not above floor or the last stamp.
// floor is the stamp of the newest entry in the log, which another host with
// another clock may have written; zero means none.
func (c *Clock) Next(wallNanos int64, floor Stamp) Stamp {
	least := max(c.last, floor)
	if least == math.MaxUint64 {
		panic(fmt.Sprintf("hlc: no stamp after %d (last %d, floor %d)", least, c.last, floor))
	}
	c.last = max(Stamp(max(wallNanos, 0)), least+1)
	return c.last
}

// Setting is how a wall clock is set: what it shows since 1970, less what a clock of this process shows
// that never leaps. It stays the same while both run.
type Setting = time.Duration

const (
	// tolerance is how far clocks may differ and still agree.
	tolerance = time.Second
	// insistFor is how long a clock that has leapt ahead is doubted while there is no other one to ask.
	insistFor = time.Minute
)

// Reading is the Setting of another machine's clock, as near as a question and its answer tell.
type Reading struct{ Least, Most Setting }

// nearest gives the own clock the benefit of the doubt: a slow answer is no wrong clock.
func (r Reading) nearest(own Setting) Setting { return min(max(own, r.Least), r.Most) }

// Confirmed reports whether most of the other clocks, and one at least, agree with the own one.
func Confirmed(own Setting, others []Reading) bool {
	agree := 0
	for _, r := range others {
		if (r.nearest(own) - own).Abs() <= tolerance {
			agree++
		}
	}
	return agree > 0 && 2*agree >= len(others)
}

// Median is the time that most clocks of a cluster show. One other clock does not outvote the own one,
// unless it shows that the own one has leapt. Zero has heard nobody.
type Median struct {
	known    bool
	setting  Setting
	insisted time.Duration
}

// Step is m after a look at all clocks that answer, elapsed after the last one.
func (m Median) Step(own Setting, others []Reading, elapsed time.Duration) Median {
	if len(others) == 0 && m.known && own > m.setting+tolerance && m.insisted < insistFor {
		m.insisted += elapsed
		return m
	}
	if !m.known {
		m.setting = own
	}
	if len(others) == 1 {
		if other := others[0].nearest(m.setting); m.Correction(own) != 0 && m.Correction(other) == 0 {
			return Median{known: true, setting: other}
		}
		return Median{known: true, setting: own}
	}
	votes := []Setting{own}
	for _, r := range others {
		votes = append(votes, r.nearest(own))
	}
	if len(votes)%2 == 0 { // a tie changes nothing
		votes = append(votes, m.setting)
	}
	slices.Sort(votes)
	return Median{known: true, setting: votes[(len(votes)-1)/2]}
}

// Correction is what to add to the own clock, as it is set now: nothing while it agrees. A leap since the
// last Step is taken back.
func (m Median) Correction(own Setting) time.Duration {
	if !m.known || (m.setting-own).Abs() <= tolerance {
		return 0
	}
	return m.setting - own
}

const (
	// MaxJump is how far time may jump ahead without a second clock. It is below
	// the hour that a pipe's sink tolerates, so one wrong reading never stops a pipe.
	MaxJump = 30 * time.Minute
	// confirmWithin is how close a second clock must be to confirm a jump.
	confirmWithin = 5 * time.Minute
)

// A Guard keeps time from jumping far ahead on the word of a single clock.
// Timestamps never decrease, so one reading that is a year ahead would otherwise
// distort them for a year. A host cannot tell a wrong clock from a long power
// outage, and treats both alike until a second clock decides.
//
// The zero Guard trusts the first setting that it sees.
type Guard struct {
	known   bool
	trusted Setting
}

// Trusting returns a Guard that trusts the given setting.
func Trusting(s Setting) Guard { return Guard{known: true, trusted: s} }

// Trusted returns the trusted setting. It is valid after the first Step.
func (g Guard) Trusted() Setting { return g.trusted }

// Step returns the Guard after it has seen the current setting and the readings
// of other clocks. An unconfirmed setting in the past does not lower the trusted
// one, so the later correction of that clock is no jump.
func (g Guard) Step(now Setting, others []Reading) Guard {
	confirms := func(r Reading) bool { return (r.nearest(now) - now).Abs() <= confirmWithin }
	if !g.known || slices.ContainsFunc(others, confirms) || now > g.trusted && g.Excess(now) == 0 {
		return Trusting(now)
	}
	return g
}

// Excess returns the size of the unconfirmed jump in a setting, which the caller
// subtracts from the time. It is zero for jumps of at most MaxJump.
func (g Guard) Excess(now Setting) time.Duration {
	if g.known && now > g.trusted && now-g.trusted > MaxJump { // a sum could overflow
		return now - g.trusted
	}
	return 0
}
