package catalog

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// The retention time catches up after an idle period, but does not follow a clock jump.
func TestRetentionTimeIgnoresClockJumps(t *testing.T) {
	const start = hlc.Timestamp(1_700_000_000_000_000_000)
	var p Applied
	step := func(pause time.Duration) {
		before := p.HLCTime
		p.HLCTime += hlc.Timestamp(pause)
		p.AdvanceRetentionTime(before)
	}
	behind := func() time.Duration { return time.Duration(p.HLCTime - p.RetentionTime) }
	step(time.Duration(start))
	for range 100 {
		step(time.Minute)
	}
	if behind() != 0 {
		t.Errorf("got %s behind in an active log, want none", behind())
	}
	step(62 * time.Hour) // a weekend
	if want := 50 * time.Hour; behind() != want {
		t.Errorf("got %s behind after a weekend, want %s", behind(), want)
	}
	for range 50 {
		step(time.Hour)
	}
	if behind() != 0 {
		t.Errorf("got %s behind two days later, want none", behind())
	}
	aged := p.RetentionTime
	step(365 * 24 * time.Hour)
	for range 1000 {
		step(1) // the clock was corrected, so HLC timestamps advance by one
	}
	if got := time.Duration(p.RetentionTime - aged); got > 2*maxRetentionStep+2000 {
		t.Errorf("a clock jump of a year advanced the retention time by %s", got)
	}
}
