package store

import (
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// A pipe backdates values in every entry. The bounded list must never overestimate the oldest of them, and
// must not make a replica receive more than twice what it has missed.
func TestBackdatings(t *testing.T) {
	const lag = 10
	entries := sample.Size(100_000, 10_000)
	rng := rand.New(rand.NewPCG(1, 1))
	var list backdatings
	oldest := make([]hlc.Timestamp, entries+1) // by index; the log's HLC timestamp is index+lag
	for i := 1; i <= entries; i++ {
		oldest[i] = hlc.Timestamp(i + rng.IntN(lag))
		list = list.with(id.Index(i), oldest[i])
	}
	if len(list) > maxPeriods {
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
		backdated: backdatings{{4, 0}, {8, 1 << 60}}, rowTimes: rowTimes{{4, Spans{{-1, 0}, {7, 9}}}, {9, Spans{{1 << 40, 1 << 41}}}},
	}
	m.garbage = Spans{{-3, 5}}
	if got, err := decodeManifest(golden.CheckFormat(t, "manifest4.golden", m.encode())); err != nil || !reflect.DeepEqual(got, m) {
		t.Errorf("got %+v, %v", got, err)
	}
	third, err := os.ReadFile("testdata/manifest3.golden")
	if err != nil {
		t.Fatal(err)
	}
	m.backdated, m.rowTimes, m.garbage = backdatings{{9, 0}}, rowTimes{{9, Spans{AllTime}}}, Spans{AllTime}
	if got, err := decodeManifest(third); err != nil || !reflect.DeepEqual(got, m) {
		t.Errorf("version 3: got %+v, %v", got, err)
	}
	golden.CheckFormat(t, "dump2.golden", (&Dump{selected: selection{after: 500}}).header())
}

// A timestamp that is missing from rowTimes would hide the loss of a row.
func TestRowTimesCoverAllWrites(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	var list rowTimes
	flushes := make([][]Span, 3*maxPeriods)
	for i := range flushes {
		var set Spans
		for range rng.IntN(maxSpans) {
			times := []int64{int64(100*i) - rng.Int64N(1<<rng.IntN(14))}
			for n := range rng.IntN(4) {
				times = append(times, times[n]+1+rng.Int64N(1<<rng.IntN(10)))
			}
			set = coverBlock(set, &Block{First: times[0], Last: slices.Max(times)}, times)
			for _, ts := range times {
				flushes[i] = append(flushes[i], Span{ts, ts + 1})
			}
		}
		list = list.with(id.Index(i+1), set)
	}
	for base := range flushes {
		set := list.after(id.Index(base))
		for _, s := range slices.Concat(flushes[base:]...) {
			if len(set) > maxSpans || !slices.ContainsFunc(set, func(c Span) bool { return c.From <= s.From && s.To <= c.To }) {
				t.Fatalf("after entry %d: %v does not cover %v", base, set, s)
			}
		}
	}
}
