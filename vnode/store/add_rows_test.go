package store

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// AddRows and ViewAt agree with Add and View, whether a slot is right, belongs to another series, or is from an earlier head.
func TestSlotsAreOnlyHints(t *testing.T) {
	const series = 3 * slabSlots
	rng := rand.New(rand.NewPCG(1, 1))
	keepTail := func(*Reader, Series, func(*Block) error) error { return ErrKeepTail }
	slots := make([]Slot, series)
	all := make([]Series, series)
	for i := range all {
		all[i] = Series(1 + i)
	}

	for range 20 {
		got, want := &Store{contents: contents{head: head{}}}, &Store{contents: contents{head: head{}}}
		for range 5 {
			slots[rng.IntN(series)] = Slot(rng.IntN(2 * series))
			rows := make([]SeriesRow, rng.IntN(2*prefetchRows))
			for i := range rows {
				n, ts := rng.IntN(series), rng.Int64N(1<<rng.IntN(40))-1000
				rows[i] = SeriesRow{Series: all[n], Slot: &slots[n], Time: ts, Data: []byte{byte(n), byte(i)}}
				b := Block{Series: all[n], First: ts, Last: ts, Rows: 1, HLCTime: 7, MinHLCTime: 7, Size: 2, Data: rows[i].Data}
				if err := want.Add(&b, nil, keepTail); err != nil {
					t.Fatal(err)
				}
			}
			if err := got.AddRows(rows, 7, 0, keepTail); err != nil {
				t.Fatal(err)
			}
			for _, r := range rows {
				if !got.pending.written.Overlaps(Span{r.Time, r.Time + 1}) {
					t.Fatalf("%v omits the timestamp %d", got.pending.written, r.Time)
				}
			}
		}

		if err := got.checkSlots(); err != nil {
			t.Fatal(err)
		}
		slots[rng.IntN(series)] = Slot(rng.IntN(2 * series))
		copied := got.copyHead(all, slots).head
		for _, s := range all {
			x, y := copied[s], want.head[s]
			if (x == nil) != (y == nil) || x != nil && !bytes.Equal(x.tail.bytes, y.tail.bytes) {
				t.Fatalf("series %d: got %v, want %v", s, x, y)
			}
		}
	}
}

func TestCoverRowsOmitsLargeGaps(t *testing.T) {
	var rows []SeriesRow
	for _, ts := range []int64{1005, 1000, 3, 1010, 1, 1007} {
		rows = append(rows, SeriesRow{Time: ts})
	}
	if got := coverRows(nil, rows); got.Overlaps(Span{4, 1000}) {
		t.Errorf("%v covers the gap between the late rows and the others", got)
	}
}
