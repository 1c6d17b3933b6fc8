package pipes

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
)

// The source of a DELETE may lack the rows that this cluster wrote while its own pipe was behind.
func TestRowsThatADeleteCannotHaveSeen(t *testing.T) {
	behind := removalWatch{piped: true, backlogFrom: noon, backlogTo: noon.Add(time.Hour)}
	for _, c := range []struct {
		name       string
		watch      removalWatch
		ran, delay time.Duration // since noon, and until it arrived
		since      hlc.Timestamp
		lacks      bool
	}{
		{"without a pipe back", removalWatch{}, 0, 0, 0, true},
		{"before the backlog", behind, -time.Second, 0, 0, false},
		{"in its first second", behind, 0, 0, hlc.At(noon), true},
		{"in its last second", behind, time.Hour - time.Second, 0, hlc.At(noon), true},
		{"after it", behind, time.Hour, 0, 0, false},
		{"just in time", behind, time.Hour, lateDropMargin - time.Second, 0, false},
		{"after an outage", behind, time.Hour, lateDropMargin + time.Second, 0, true},
	} {
		var x apply.Deletion
		x.ID, x.HLCTime = noon.Add(c.ran).UnixMilli(), hlc.At(noon.Add(c.ran+c.delay))
		if since, lacks := c.watch.lackedSince(x); since != c.since || lacks != c.lacks {
			t.Errorf("%s: got %v and %t, want %v and %t", c.name, since, lacks, c.since, c.lacks)
		}
	}
}
