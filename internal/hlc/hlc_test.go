package hlc

import (
	"math"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestNext(t *testing.T) {
	tests := []struct {
		name  string
		last  Timestamp
		wall  int64
		floor Timestamp
		want  Timestamp
	}{
		{"wall ahead of all", 100, 500, 200, 500},
		{"wall stands still", 500, 500, 0, 501},
		{"wall jumped back", 500, 20, 0, 501},
		{"log written under a faster clock", 100, 500, 900, 901},
		{"floor equals wall", 100, 500, 500, 501},
		{"wall before 1970", 0, -7, 0, 1},
		{"first timestamp is never zero", 0, 0, 0, 1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := Clock{last: tt.last}
			if got := c.Next(tt.wall, tt.floor); got != tt.want {
				t.Errorf("Next(%d, %d) after %d: got %d, want %d", tt.wall, tt.floor, tt.last, got, tt.want)
			}
			if c.last != tt.want {
				t.Errorf("Last: got %d, want %d", c.last, tt.want)
			}
		})
	}
}

func TestNextPanicsOnOverflow(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("Next after the largest timestamp did not panic")
		}
	}()
	new(Clock).Next(0, math.MaxUint64)
}

func TestTimestampConversions(t *testing.T) {
	for _, at := range []time.Time{
		time.Unix(0, 1),
		time.Date(2024, 5, 1, 8, 0, 0, 123456789, time.UTC),
		time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC),
	} {
		if got := At(at).Time(); !got.Equal(at) {
			t.Errorf("At(%v).Time(): got %v", at, got)
		}
	}
	if got := At(time.Unix(-5, 0)); got != 0 {
		t.Errorf("before 1970: got %d, want 0", got)
	}
	const want = "2024-05-01T08:00:00.120000000Z"
	if got := At(time.Date(2024, 5, 1, 8, 0, 0, 120e6, time.UTC)).String(); got != want {
		t.Errorf("String: got %s, want %s", got, want)
	}
}

func TestAhead(t *testing.T) {
	const wall = int64(1_700_000_000_000_000_000)
	tests := []struct {
		s    Timestamp
		wall int64
		want time.Duration
	}{
		{Timestamp(wall) + Timestamp(time.Hour), wall, time.Hour},
		{Timestamp(wall) - Timestamp(time.Hour), wall, -time.Hour},
		{Timestamp(wall), wall, 0},
		{math.MaxUint64, 0, math.MaxInt64},
		{7, -9, 7},
	}
	for _, tt := range tests {
		if got := tt.s.Ahead(tt.wall); got != tt.want {
			t.Errorf("Timestamp(%d).Ahead(%d): got %v, want %v", tt.s, tt.wall, got, tt.want)
		}
	}
}

// FuzzNext checks that timestamps increase and exceed the floor for any wall clock reading.
func FuzzNext(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(int64(5), uint64(9), int64(3), uint64(2))
	f.Add(int64(-1), uint64(0), int64(math.MinInt64), uint64(0))
	f.Fuzz(func(t *testing.T, wall1 int64, floor1 uint64, wall2 int64, floor2 uint64) {
		if max(floor1, floor2) > math.MaxUint64-2 {
			return // Next would overflow
		}
		var c Clock
		a := c.Next(wall1, Timestamp(floor1))
		b := c.Next(wall2, Timestamp(floor2))
		if a <= Timestamp(floor1) || b <= Timestamp(floor2) || b <= a {
			t.Errorf("got timestamps %d, %d for floors %d, %d", a, b, floor1, floor2)
		}
	})
}
