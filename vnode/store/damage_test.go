package store

import (
	"errors"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"
)

// Spans and merged damaged ranges cover exactly the timestamps that were added, with the fewest spans.
func TestMergedSpans(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 500 {
		var set Spans
		var ranges []DamagedRange
		var added uint
		for range maxSpans {
			from := rng.Int64N(30)
			span := Span{from, from + 1 + rng.Int64N(2)}
			set, added = cover(set, span), added|(1<<span.To-1<<span.From)
			ranges = append(ranges, DamagedRange{Series: 2, Span: span}, DamagedRange{Series: Series(1 + 2*rng.IntN(2)), Span: span})
		}
		var want, merged Spans
		for from := range int64(32) {
			if added>>from&1 == 1 && added<<1>>from&1 == 0 {
				want = append(want, Span{from, from + int64(bits.TrailingZeros(^(added >> from)))})
			}
		}
		for _, dr := range rangesOf(mergeRanges(ranges), 2) {
			merged = append(merged, dr.Span)
		}
		if !slices.Equal(set, want) || !slices.Equal(merged, want) {
			t.Fatalf("got %v and %v, want %v", set, merged, want)
		}
	}
}

// Reads fail exactly within the rows that depend on a lost region.
func TestLostRegionAffectsOnlyItsRows(t *testing.T) {
	s := storeWithFiles(t, NewDisk(nil), 1)
	lost := region{minSeries: 2, maxSeries: 3, first: 5, last: 6, offset: -1}
	s.files[0].mark(errChecksum, lost)
	s.RegisterDamage(s.Damage()[0], []Series{1, 2, 3, 4}, 9)
	v := s.View(nil, AllTime)
	defer v.Close()
	r := v.Reader()
	defer r.Close()
	for series := Series(1); series <= 4; series++ {
		for ts := int64(4); ts <= 7; ts++ {
			r.Begin(series, Span{ts, ts + 1})
			want := lost.minSeries <= series && series <= lost.maxSeries && lost.first <= ts && ts <= lost.last
			if _, err := r.Next(); errors.Is(err, ErrDamaged) != want {
				t.Errorf("series %d at %d: got %v", series, ts, err)
			}
		}
	}

	// A snapshot passes on the parts that entries after its base may have written.
	v.rowTimes = rowTimes{{3, Spans{{0, 5}, {6, 9}}}}
	want := []DamagedRange{{2, Span{6, 7}, 9}, {3, Span{6, 7}, 9}}
	for selected, want := range map[selection][]DamagedRange{{after: 2, oldest: 9}: want, {after: 2, oldest: 10}: nil, {after: 2, loadedAt: 2}: nil} {
		if got := v.missedDamage(selected); !slices.Equal(got, want) {
			t.Errorf("%+v: got %v, want %v", selected, got, want)
		}
	}
}

func TestRepairDataIsDividedByTime(t *testing.T) {
	s := &recordStore{t: t}
	s.open(t.TempDir())
	for _, first := range []int64{0, 0, 1} { // each fills a response
		b := blockAt(first, 2)
		b.Size, b.Data = maxRepairBytes-entryBytes, make([]byte, maxRepairBytes-entryBytes)
		s.must(s.Add(b, nil, nil))
	}
	q := RepairRequest{Ranges: []DamagedRange{{1, Span{0, 9}, 7}, {2, Span{0, 9}, 7}}}
	d, err := s.View(nil, AllTime).ReadRepairData(q.Ranges)
	s.must(err)
	encoded := d.Encode()
	d, err = q.ParseResponse(encoded)
	if s.must(err); len(d.Blocks) != 2 || d.Answered != 1 || !slices.Equal(d.Rest, []DamagedRange{{1, Span{1, 9}, 7}}) {
		t.Errorf("got %d blocks for %d ranges, and the rest %v", len(d.Blocks), d.Answered, d.Rest)
	}
	encoded[len(encoded)-1]++
	for name, response := range map[string][]byte{
		"changed byte": encoded,
		"no progress":  (&RepairData{}).Encode(),
		"empty range":  (&RepairData{Answered: 1, Rest: []DamagedRange{{Series: 1}}}).Encode(),
		"no series":    (&RepairData{Answered: 1, Lost: []DamagedRange{{Span: AllTime}}}).Encode(),
	} {
		if _, err := q.ParseResponse(response); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
	if _, err := ParseRepairRequest(append([]byte{repairVersion + 1}, q.Encode()[1:]...)); !errors.Is(err, ErrCorrupt) {
		t.Errorf("a newer request: got %v, want ErrCorrupt", err)
	}
}
