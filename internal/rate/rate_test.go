package rate

import (
	"math"
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	b := Backoff{Min: 3, Max: 25}
	var previous time.Duration
	for n, want := range []time.Duration{3, 6, 12, 24, 25, 25} {
		previous = b.Next(previous)
		if previous != want || b.Delay(n) != want {
			t.Errorf("delay %d: Next = %d, Delay = %d, want %d", n, previous, b.Delay(n), want)
		}
	}
}

func TestBackoffDoesNotOverflow(t *testing.T) {
	b := Backoff{Min: time.Second, Max: math.MaxInt64}
	if got := b.Delay(math.MaxInt); got != b.Max {
		t.Errorf("Delay = %d, want the maximum", got)
	}
}

func TestBucket(t *testing.T) {
	var b Bucket
	now := time.Unix(1e9, 0)
	for _, step := range []struct {
		name                string
		elapsed, cost, debt time.Duration
	}{
		{"starts full", 0, 0, 0},
		{"takes tokens", 0, 5, 5},
		{"refills with time", 2, 5, 8},
		{"accepts returned tokens", 0, -3, 5},
		{"does not fill beyond full", 100, 4, 4},
		{"discards excess returned tokens", 0, -10, 0},
		{"gives no credit for them", 0, 1, 1},
	} {
		now = now.Add(step.elapsed)
		b.Take(now, step.cost)
		if got := b.Debt(now); got != step.debt {
			t.Errorf("%s: Debt = %d, want %d", step.name, got, step.debt)
		}
	}
}
