package record

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestLostWritesLastADayAcrossRestarts(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		// restart opens the Record, adds a loss for each machine, and returns the number of losses.
		restart := func(machines ...string) int {
			r, err := Open(dir)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range machines {
				err = errors.Join(err, r.AddLostWrites(LostWrites{Machine: m, Found: time.Now()}))
			}
			if err := errors.Join(err, r.Close()); err != nil {
				t.Fatal(err)
			}
			return len(r.LostWrites())
		}

		for i, step := range []struct {
			after    time.Duration
			machines []string
			want     int
		}{
			{0, []string{"dnode 1", "dnode 1", "dnode 2"}, 2},
			{time.Hour, []string{"dnode 2"}, 2},
			{23*time.Hour - time.Second, nil, 2},
			{time.Second, nil, 1},
			{time.Hour, nil, 0},
		} {
			time.Sleep(step.after)
			if got := restart(step.machines...); got != step.want {
				t.Errorf("step %d: got %d losses, want %d", i, got, step.want)
			}
		}
	})
}
