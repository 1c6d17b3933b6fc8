package loop

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// Aligned loops tick at multiples of their period, whenever they start and however long they work.
func TestAlignedTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, origin := Align(t.Context()), time.Now()
		var got []time.Duration
		work := func() {
			got = append(got, time.Since(origin))
			time.Sleep(300 * time.Millisecond)
		}
		work()
		for range Every(ctx, time.Second) {
			if work(); len(got) == 3 {
				break
			}
		}
		for len(got) < 5 && Tick(Align(ctx), 2*time.Second) == nil {
			work()
		}
		if want := "[0s 1s 2s 4s 6s]"; fmt.Sprint(got) != want {
			t.Errorf("got ticks at %v, want %s", got, want)
		}
		if d := UntilTick(t.Context(), time.Second); d != time.Second {
			t.Errorf("without alignment: got %v, want the whole period", d)
		}
	})
}
