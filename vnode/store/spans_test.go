package store

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// TestSpans compares a Spans with a bit set.
func TestSpans(t *testing.T) {
	bitsOf := func(s Spans) (bits uint64) {
		for i, r := range s {
			if r.From >= r.To || i > 0 && s[i-1].To >= r.From {
				t.Fatalf("%v is not sorted and disjoint", s)
			}
			bits |= 1<<r.To - 1<<r.From
		}
		return bits
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		var s Spans
		var want uint64
		for range 10 {
			from := random.Int64N(56)
			to := from + random.Int64N(7)
			s = s.Add(Span{From: from, To: to})
			want |= 1<<to - 1<<from
			if bitsOf(s) != want {
				t.Fatalf("got %v, want the bits %b", s, want)
			}
		}
		if part := s.Within(10, 30); bitsOf(part) != want&(1<<30-1<<10) {
			t.Fatalf("%v within [10, 30) is %v", s, part)
		}
		from := random.Int64N(56)
		other := Spans{{from, from + 2}, {from + 3, from + 5}}
		if both := s.Intersection(other); bitsOf(both) != want&bitsOf(other) || s.Overlaps(other[0]) != (want&(3<<from) != 0) {
			t.Fatalf("%v and %v have %v in common, or the overlap is wrong", s, other, both)
		}
		d := unpack.Checked(s.Append(nil))
		if got := DecodeSpans(&d, len(s)); !slices.Equal(got, s) || d.End() != nil {
			t.Fatalf("%v decodes as %v, %v", s, got, d.End())
		}
		kept := min(len(s), 2)
		if s = s.Limit(2); len(s) != kept || bitsOf(s)&want != want {
			t.Fatalf("%v has the wrong number of spans, or lacks some of the bits %b", s, want)
		}
	}
	if got := (Spans{{0, 1}, {10, 11}, {13, 14}}).Limit(2); !slices.Equal(got, Spans{{0, 1}, {10, 14}}) {
		t.Errorf("Limit gives %v, and not the merger of the closest spans", got)
	}
}
