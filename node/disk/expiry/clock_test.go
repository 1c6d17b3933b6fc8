package expiry

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
)

func TestOnlyALongGapRaisesTheAlarm(t *testing.T) {
	for days, want := range map[time.Duration]int{0: 0, 31: 0, 70: 0, 71: 1, 700: 1} {
		var r Rows
		r.delay.Store(int64(days * 24 * time.Hour / apply.CatchUpFactor))
		if got := r.Findings("dnode 1"); len(got) != want {
			t.Errorf("after a gap of %d days: got %v, want %d findings", days, got, want)
		}
	}
}
