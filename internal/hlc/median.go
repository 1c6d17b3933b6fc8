package hlc

import (
	"slices"
	"time"
)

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
