package core

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The intervals between entries shrink from weeks to a millisecond, which needs the most ranges.
func TestBacklogIsBoundedAndNeverUnderstates(t *testing.T) {
	const end = 10 * 365 * 24 * time.Hour
	var b backlog
	var times []time.Duration
	for now := time.Duration(0); now < end; now += max(time.Millisecond, (end-now)/200) {
		times = append(times, now)
		b.add(now, id.Index(len(times)))
		if len(b) > maxBacklog {
			t.Fatalf("%d ranges after %d entries", len(b), len(times))
		}
	}
	for i, at := range times {
		got, want := b.after(id.Index(i)).age(end), end-at
		if got < want || got > want+want/backlogPrecision+backlogResolution {
			t.Fatalf("entry %d has age %v, want %v", i+1, got, want)
		}
	}
}
