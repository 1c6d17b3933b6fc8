package store

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// A pipe backdates values in every entry. The bounded list must never overestimate the oldest of them, and
// must not make a replica receive more than twice what it has missed.
func TestBackdatings(t *testing.T) {
	const entries, lag = 100_000, 10
	rng := rand.New(rand.NewPCG(1, 1))
	var list backdatings
	oldest := make([]hlc.Timestamp, entries+1) // by index; the log's HLC timestamp is index+lag
	for i := 1; i <= entries; i++ {
		oldest[i] = hlc.Timestamp(i + rng.IntN(lag))
		list = list.with(id.Index(i), oldest[i])
	}
	if len(list) > maxBounds {
		t.Errorf("the list has %d elements", len(list))
	}
	for missed := 1; missed < entries; missed += 1 + missed/20 {
		base := entries - missed
		got := list.oldestAfter(id.Index(base), hlc.Timestamp(base+lag+1))
		if exact := slices.Min(oldest[base+1:]); got > exact || int(exact-got) > missed+lag {
			t.Errorf("%d entries missed: got %d, the oldest value has %d", missed, got, exact)
		}
	}
}

func TestIncrementalFormatsGolden(t *testing.T) {
	m := manifest{
		index: 9, records: recordFiles{base: 2, deltas: []uint64{3}}, files: []fileInfo{{number: 1, size: 99, first: -1}},
		hasBackdated: true, backdated: backdatings{{4, 0}, {8, 1 << 60}}, rowTimes: rowTimes{{4, -1}, {9, 1 << 40}},
	}
	golden.CheckFormat(t, "manifest3.golden", m.encode())
	golden.CheckFormat(t, "dump2.golden", (&Dump{selected: selection{after: 500}}).header())
}
