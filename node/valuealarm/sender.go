package valuealarm

import "time"

// This file estimates how late the rows of a series usually are. It uses no clock and no I/O.

const (
	// punctual is the lateness up to which a delivery counts as punctual. It allows for the time of a write.
	punctual = 3 * time.Second
	// maxBatching is the longest time for which a FOR waits beyond the lateness of the series' newest row.
	maxBatching = 10 * time.Minute
)

// A sender is what the passes have seen of the deliveries of one series. A delivery is the rows that a pass finds
// after the newest known one. Its lateness is the age of the oldest of those rows. All fields are in nanoseconds.
type sender struct {
	newestRowAt int64 // the time of the newest row
	newestAge   int64 // the age of that row when it was found

	lastLateness  int64 // the lateness of the last delivery, or at first that of the table
	usualLateness int64 // the smaller lateness of the last two deliveries, so that a single backlog does not count
	measured      bool  // there has been a delivery
}

// deliver notes rows from oldest to newest, which have arrived between the passes at passes.from and passes.to.
func (s *sender) deliver(oldest, newest int64, passes period) {
	lateness := passes.to - oldest
	if passes.from-oldest <= int64(punctual) {
		lateness = 0
	}

	// A backlog may come in parts, each of which catches up. They must not confirm each other's lateness.
	age := passes.to - newest
	catchesUp := s.measured && age < s.newestAge-int64(minOutage)
	if catchesUp && lateness < s.lastLateness-int64(minOutage) {
		s.usualLateness = min(s.usualLateness, lateness)
	} else {
		s.usualLateness = min(s.lastLateness, lateness)
	}
	s.newestRowAt, s.newestAge, s.lastLateness, s.measured = newest, age, lateness, true
}

// clock returns the time up to which the rows of the series have probably arrived by now.
func (s *sender) knownUpTo(now int64) int64 {
	return max(s.newestRowAt, now-min(s.usualLateness, s.newestAge+int64(maxBatching)))
}
