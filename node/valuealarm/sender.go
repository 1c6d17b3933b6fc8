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
// after the newest known one. Its lateness is the age of the oldest of those rows.
type sender struct {
	newestRowAt instant       // the time of the newest row
	newestAge   time.Duration // the age of that row when it was found

	lastLateness  time.Duration // the lateness of the last delivery, or at first that of the table
	usualLateness time.Duration // the smaller lateness of the last two deliveries, so that a single backlog does not count
	measured      bool          // there has been a delivery
}

// deliver notes rows from oldest to newest, which have arrived between the passes at passes.from and passes.to.
func (s *sender) deliver(oldest, newest instant, passes period) {
	lateness := passes.to.sub(oldest)
	if passes.from.sub(oldest) <= punctual {
		lateness = 0
	}

	// A backlog may come in parts, each of which catches up. They must not confirm each other's lateness.
	age := passes.to.sub(newest)
	catchesUp := s.measured && age < s.newestAge-minOutage
	if catchesUp && lateness < s.lastLateness-minOutage {
		s.usualLateness = min(s.usualLateness, lateness)
	} else {
		s.usualLateness = min(s.lastLateness, lateness)
	}
	s.newestRowAt, s.newestAge, s.lastLateness, s.measured = newest, age, lateness, true
}

// knownUpTo returns the time up to which the rows of the series have probably arrived by now.
func (s *sender) knownUpTo(now instant) instant {
	return max(s.newestRowAt, now.add(-min(s.usualLateness, s.newestAge+maxBatching)))
}
