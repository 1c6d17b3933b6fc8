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
		last := id.Index(len(times))
		b.add(backlogRange{after: last - 1, last: last, since: now, bytes: 100})
		if len(b) > maxBacklog {
			t.Fatalf("%d ranges after %d entries", len(b), len(times))
		}
	}
	for i, at := range times {
		if got, want := b.bytesAfter(id.Index(i)), uint64(100*(len(times)-i)); got > want || got < want-1 {
			t.Fatalf("%d bytes after entry %d, want %d", got, i, want)
		}
		got, want := b.after(id.Index(i)).age(end), end-at
		if got < want || got > want+want/backlogPrecision+backlogResolution {
			t.Fatalf("entry %d has age %v, want %v", i+1, got, want)
		}
	}
}
