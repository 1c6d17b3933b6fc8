package sql

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file has the rule for a local time that occurs twice or never: it is refused. The one exception is a live
// row of an INSERT, whose repeated time means the instant near the host's clock.

// The age of a live row lies in this range. It is shorter than any change of the clocks that is in use.
const (
	maxLiveAge  = 20 * time.Minute
	maxLiveLead = 5 * time.Minute // for a writer whose clock is ahead
)

// A Reading says how a statement reads a local time that occurs twice or never.
type Reading uint8

// The readings.
const (
	ReadStrictly Reading = iota // it is an error
	ReadLive                    // a repeated time is accepted if it is live
	// ReadAsStored keeps the meaning of a text that was accepted earlier, such as that of a stream. It is that of time.Date.
	ReadAsStored
)

// ParseTime is like calendar.ParseTime, with the zone and the Reading of tc.
func (tc TimeContext) ParseTime(s string, p col.Precision) (int64, error) {
	if tc.Reading == ReadAsStored {
		return calendar.ParseAnyTime(s, tc.Zone, p)
	}
	stamp, err := calendar.ParseStamp(s, tc.Zone, p)
	if err != nil || stamp.ShiftSeconds == 0 {
		return stamp.Time, err
	}
	if ts, ok := tc.LiveTime(stamp, p); ok && tc.Reading == ReadLive {
		return ts, nil
	}
	return 0, stamp.Refusal(tc.Zone, p)
}

// For returns the context for the times in e, which differs from tc if e has a string of a stored view.
func (tc TimeContext) For(e Expr) TimeContext {
	Walk(e, func(e Expr) bool {
		if l, ok := e.(*Literal); ok && l.stored {
			tc.Reading = ReadAsStored
		}
		return true
	})
	return tc
}

// LiveTime returns the instant of a repeated time that is live at tc.Now. It returns false if there is none.
// A skipped time is never live: its writer ignores the change, so its later times are wrong as well.
func (tc TimeContext) LiveTime(s calendar.Stamp, p col.Precision) (ts int64, ok bool) {
	isLive := func(ts int64) bool {
		age := tc.Now.Sub(p.Time(ts))
		return age >= -maxLiveLead && age <= maxLiveAge
	}
	later := s.Time + int64(s.ShiftSeconds)*int64(time.Second/p.Unit())
	switch {
	case s.ShiftSeconds <= 0 || isLive(s.Time) == isLive(later):
		return 0, false
	case isLive(later):
		return later, true
	}
	return s.Time, true
}
