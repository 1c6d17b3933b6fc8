package dedup

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

type testOutcome Position

func (p testOutcome) Place() Position { return Position(p) }

func at(index id.Index, n int) testOutcome { return testOutcome(index)<<PositionBits | testOutcome(n) }

const noon = hlc.Timestamp(1_700_000_000_000_000_000)

// slowFrom is a brute-force reference implementation of From.
func slowFrom(w *Window[uint64, testOutcome], timestamp hlc.Timestamp) id.Index {
	count := w.count
	for i, e := range w.entries {
		age := time.Duration(0)
		for j := i; j < len(w.entries); j++ {
			next := timestamp
			if j+1 < len(w.entries) {
				next = w.entries[j+1].timestamp
			}
			age += time.Duration(min(next-w.entries[j].timestamp, hlc.Timestamp(maxStep)))
		}
		if count <= MaxIDs && age <= TTL {
			return e.index
		}
		count -= len(e.ids)
	}
	if n := len(w.entries); n > 0 {
		return w.entries[n-1].index + 1
	}
	return 0
}

// TestFrom compares From with slowFrom while entries are added, replayed and evicted.
func TestFrom(t *testing.T) {
	for _, seed := range sample.Of(t, 0, 50) {
		rng := rand.New(rand.NewPCG(seed, 0))
		w := New[uint64, testOutcome]()
		next, timestamp := id.Index(1), noon
		timestamps := map[id.Index]hlc.Timestamp{}
		add := func(index id.Index) {
			for i := range rng.IntN(4) + 1 {
				p := at(index, i)
				w.Add(timestamps[index], uint64(p), p)
			}
		}
		for step := range 500 {
			switch rng.IntN(8) {
			case 0:
				w.Evict(slowFrom(w, timestamp), rng.IntN(5))
			case 1: // a replay adds an entry that was lost in a power cut
				if back := 1 + id.Index(rng.IntN(50)); back < next && !w.Contains(next-back) && len(w.entries) > 0 && w.entries[0].index < next-back {
					add(next - back)
				}
			default:
				for range rng.IntN(3) { // entries that have no IDs or are lost
					timestamps[next] = timestamp
					next++
				}
				timestamps[next] = timestamp
				add(next)
				next++
			}
			timestamp += hlc.Timestamp(rng.IntN(int(2 * time.Second)))
			if got, want := w.From(timestamp), slowFrom(w, timestamp); got != want {
				t.Fatalf("seed %d, step %d: got %d, want %d", seed, step, got, want)
			}
		}
		if w.firstLive > len(w.entries) || w.expiredIDs > w.count {
			t.Fatalf("seed %d: start %d of %d, before %d of %d", seed, w.firstLive, len(w.entries), w.expiredIDs, w.count)
		}
	}
}

// TestClockJumpExpiresNothing checks that recent IDs still count when a leader whose clock is an
// hour ahead takes over.
func TestClockJumpExpiresNothing(t *testing.T) {
	w := New[uint64, testOutcome]()
	for i := range id.Index(100) {
		w.Add(noon+hlc.Timestamp(i)*hlc.Timestamp(10*time.Millisecond), uint64(i), at(i+1, 0))
	}
	ahead := noon + hlc.Timestamp(time.Hour)
	from := w.From(ahead)
	if o, ok := w.Seen(99, Position(at(200, 0)), from); !ok || o != at(100, 0) {
		t.Errorf("after a clock jump of an hour IDs count from entry %d, the last is %d", from, 100)
	}
	w.Add(ahead, 200, at(200, 0))
	if from := w.From(ahead + hlc.Timestamp(TTL)); from > 1 {
		t.Errorf("30 s after the clock jump IDs count from entry %d", from)
	}
}

// TestIDsExpireAfterTTL checks that an ID counts for 30 seconds in a log with steady writes.
func TestIDsExpireAfterTTL(t *testing.T) {
	w := New[uint64, testOutcome]()
	for i := range id.Index(100) {
		w.Add(noon+hlc.Timestamp(i)*hlc.Timestamp(time.Second), uint64(i), at(i+1, 0))
	}
	if from := w.From(noon + 100*hlc.Timestamp(time.Second)); from != 71 {
		t.Errorf("ids count from entry %d, want 71", from)
	}
}

// TestMaxIDs checks that the oldest IDs expire first when there are more than MaxIDs.
func TestMaxIDs(t *testing.T) {
	sample.SkipBulk(t)
	w := New[uint64, testOutcome]()
	const perEntry = 1000
	last := id.Index(MaxIDs/perEntry + 50)
	for index := id.Index(1); index <= last; index++ {
		for i := range perEntry {
			p := at(index, i)
			w.Add(100, uint64(p), p)
		}
	}
	from := w.From(100)
	if kept := int(last-from+1) * perEntry; kept > MaxIDs || kept < MaxIDs-perEntry {
		t.Errorf("%d ids count from entry %d on, want at most %d", kept, from, MaxIDs)
	}
	if evicted := w.Evict(from, 1<<20); len(evicted) != int(from)-1 || w.count > MaxIDs || len(w.byID) != w.count {
		t.Errorf("evicted %d entries, kept %d IDs of %d", len(evicted), len(w.byID), w.count)
	}
}
