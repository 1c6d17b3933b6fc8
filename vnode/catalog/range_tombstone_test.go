package catalog

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

func tombstone(from, to int64, upTo hlc.Timestamp) RangeTombstone {
	return RangeTombstone{Range: block.Range{From: from, To: to}, UpTo: block.Version{HLCTime: upTo}}
}

// TestRangeTombstones compares a list with the newest DELETE of each of a few timestamps.
func TestRangeTombstones(t *testing.T) {
	const times = 8
	rng := rand.New(rand.NewPCG(1, 1))
	random := func() RangeTombstone {
		from := rng.Int64N(times)
		return tombstone(from, from+1+rng.Int64N(times-from), hlc.Timestamp(1+rng.IntN(3)))
	}
	for range 2000 {
		var list RangeTombstones
		var deleted [times]hlc.Timestamp
		for range rng.IntN(4) {
			e := random()
			list = list.Union(RangeTombstones{e})
			for ts := e.From; ts < e.To; ts++ {
				deleted[ts] = max(deleted[ts], e.UpTo.HLCTime)
			}
		}
		if parsed, err := ParseRangeTombstones(list.Append(nil)); err != nil || !slices.Equal(parsed, list) {
			t.Fatalf("%v is decoded as %v, %v", list, parsed, err)
		}

		e := random() // also stands for a block, and for a damaged range
		written, least, most := e.UpTo.HLCTime, slices.Min(deleted[e.From:e.To]), slices.Max(deleted[e.From:e.To])
		near, b := list.Overlapping(e.From, e.To-1), &store.Block{First: e.From, Last: e.To - 1, HLCTime: written, MinHLCTime: written}
		if near.Newest().HLCTime != most || near.MayCover(b) != (most >= written) {
			t.Fatalf("%v of %v overlap %v, and may cover it: %t", near, list, e, near.MayCover(b))
		}
		if near.FullyCover(b) != (len(near) == 1 && least >= written) || list.Lacks(e, 0) != (least < written) {
			t.Fatalf("%v covers %v: %t, and lacks it: %t", list, e, near.FullyCover(b), list.Lacks(e, 0))
		}
		var got, want block.Ranges
		for _, left := range list.AppendUncovered(nil, store.DamagedRange{Span: e.Range, HLCTime: written}) {
			got = got.Add(left.Span)
			if left.From >= left.To {
				t.Fatalf("%v leaves an empty part of %v", list, e)
			}
		}
		for ts := e.From; ts < e.To; ts++ {
			if deleted[ts] <= written {
				want = want.Add(block.Range{From: ts, To: ts + 1})
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("%v leaves %v of %v, want %v", list, got, e, want)
		}
	}
}

func TestExpiredRowsConcernOnlyOlderSeries(t *testing.T) {
	for created, want := range map[store.Series]int{4: 1, 5: 0} {
		if got := (RangeTombstones{{Index: 5}}).ForSeries(created << PositionBits); len(got) != want {
			t.Errorf("a series of entry %d has the tombstones %v", created, got)
		}
	}
}

func TestParsedPartEqualsPartOfParsedList(t *testing.T) {
	rng := rand.New(rand.NewPCG(seeds.For(t), 0))
	for range 1000 {
		var list RangeTombstones
		unit := int64(1) << rng.IntN(54)
		for range rng.IntN(80) {
			from := rng.Int64N(400) - 200
			span := block.Range{From: from * unit, To: (from + 1 + rng.Int64N(5)) * unit}
			list = list.With(RangeTombstone{Range: span, Index: id.Index(rng.Uint64() >> rng.IntN(64)), NoStart: rng.IntN(200) == 0})
		}
		first := (rng.Int64N(420) - 210) * unit
		last := first + rng.Int64N(30)*unit
		if got, err := parseOverlapping(list.Append(nil), first, last); err != nil || !slices.Equal(got, list.Overlapping(first, last)) {
			t.Fatalf("%v from %d to %d: got %v, %v", list, first, last, got, err)
		}
	}
}
