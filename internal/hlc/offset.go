package hlc

import (
	"slices"
	"time"
)

// This file protects HLC timestamps from a wrong wall clock. Median corrects the local clock with
// those of the other machines. Guard rejects a large jump ahead until a second clock confirms it.
// Both are immutable values: Step returns the next state, and the caller measures the clocks.

// An Offset is the offset of a wall clock: its time since the Unix epoch minus this process's
// monotonic clock. It is constant unless the wall clock jumps.
//
// For example, if a wall clock is set one hour ahead, its Offset grows by one hour. Offsets that were
// measured at different moments can therefore be compared directly.
type Offset = time.Duration

const (
	// tolerance is the largest difference at which two clocks agree.
	tolerance = time.Second
	// distrustJumpFor is how long a forward clock jump is distrusted while no other clock is reachable.
	distrustJumpFor = time.Minute
)

// A Reading bounds the Offset of a remote clock, as measured by one round trip.
type Reading struct{ Least, Most Offset }

// Nearest returns the value in r that is closest to own, so that a slow response is not mistaken
// for clock skew.
func (r Reading) Nearest(own Offset) Offset { return min(max(own, r.Least), r.Most) }

// Confirmed reports whether at least half of the other clocks, and at least one, agree with own.
func Confirmed(own Offset, others []Reading) bool {
	agree := 0
	for _, r := range others {
		if (r.Nearest(own) - own).Abs() <= tolerance {
			agree++
		}
	}
	return agree > 0 && 2*agree >= len(others)
}

// A Median tracks the median Offset of a cluster's clocks. A single other clock does not override
// the local one, unless it shows that the local one has jumped. The zero value has no samples.
type Median struct {
	known         bool          // Step has been called
	offset        Offset        // the median as of the last Step
	distrustedFor time.Duration // how long an unconfirmed jump ahead has been ignored
}

// Step returns m updated with the readings of all reachable clocks. elapsed is the time since the
// previous Step.
//
// own is the offset of the local clock. The new median depends on the number of other clocks:
//
//	none  own; but after a jump ahead, the previous median is kept for distrustJumpFor
//	one   own; but the other clock if only that one agrees with the previous median
//	more  the median of all clocks
func (m Median) Step(own Offset, others []Reading, elapsed time.Duration) Median {
	// The local clock has jumped ahead, and no other clock can confirm it.
	if len(others) == 0 && m.known && own > m.offset+tolerance && m.distrustedFor < distrustJumpFor {
		m.distrustedFor += elapsed
		return m
	}
	if !m.known {
		m.offset = own
	}
	// Two clocks have no majority. The other one wins only if it alone agrees with the last median.
	if len(others) == 1 {
		other := others[0].Nearest(m.offset)
		onlyOwnJumped := m.Correction(own) != 0 && m.Correction(other) == 0
		if onlyOwnJumped {
			return Median{known: true, offset: other}
		}
		return Median{known: true, offset: own}
	}
	votes := []Offset{own}
	for _, r := range others {
		votes = append(votes, r.Nearest(own))
	}
	if len(votes)%2 == 0 { // the previous median breaks a tie
		votes = append(votes, m.offset)
	}
	slices.Sort(votes)
	return Median{known: true, offset: votes[(len(votes)-1)/2]}
}

// Correction returns the duration to add to the local clock, whose current offset is own. It is
// zero while that clock agrees with the median. It also cancels a clock jump since the last Step.
func (m Median) Correction(own Offset) time.Duration {
	if !m.known || (m.offset-own).Abs() <= tolerance {
		return 0
	}
	return m.offset - own
}

const (
	// MaxJump is how far time may jump ahead without a second clock. It is below
	// the hour that a pipe's sink tolerates, so one wrong reading never stops a pipe.
	MaxJump = 30 * time.Minute
	// confirmWithin is how close a second clock must be to confirm a jump.
	confirmWithin = 5 * time.Minute
)

// A Guard keeps time from jumping far ahead on the evidence of a single clock.
// Timestamps never decrease, so one reading that is a year ahead would otherwise
// distort them for a year. A host cannot distinguish a wrong clock from a long power
// outage, and treats both alike until a second clock is available.
//
// The zero Guard trusts the first offset that it sees.
type Guard struct {
	known   bool
	trusted Offset
}

// Trusting returns a Guard that trusts the given offset.
func Trusting(offset Offset) Guard { return Guard{known: true, trusted: offset} }

// Trusted returns the trusted offset. It is valid after the first Step.
func (g Guard) Trusted() Offset { return g.trusted }

// Step returns the Guard after it has seen the current offset and the readings of other clocks. It
// trusts the current offset in three cases:
//
//   - It is the first offset.
//   - Another clock is within confirmWithin of it.
//   - It is ahead of the trusted offset by at most MaxJump.
//
// An unconfirmed step back is not trusted. If a clock is set back by a day and later corrected, the
// correction therefore does not count as a jump.
func (g Guard) Step(now Offset, others []Reading) Guard {
	confirms := func(r Reading) bool { return (r.Nearest(now) - now).Abs() <= confirmWithin }
	smallStepAhead := now > g.trusted && g.Excess(now) == 0
	if !g.known || slices.ContainsFunc(others, confirms) || smallStepAhead {
		return Trusting(now)
	}
	return g
}

// Excess returns the size of the unconfirmed jump in an offset, which the caller
// subtracts from the time. It is zero for jumps of at most MaxJump.
func (g Guard) Excess(now Offset) time.Duration {
	if g.known && now > g.trusted && now-g.trusted > MaxJump { // a sum could overflow
		return now - g.trusted
	}
	return 0
}
