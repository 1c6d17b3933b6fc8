package store

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A Span is the half-open timestamp range [From, To).
type Span struct{ From, To int64 }

// AllTime is the span that covers all time.
var AllTime = Span{From: math.MinInt64, To: math.MaxInt64}

// OrAllTime returns AllTime for the zero Span, and otherwise s. It is for requests whose span is optional.
func (s Span) OrAllTime() Span {
	if s == (Span{}) {
		return AllTime
	}
	return s
}

// overlaps reports whether s overlaps the closed range [first, last].
func (s Span) overlaps(first, last int64) bool { return first < s.To && last >= s.From }

// Spans is a set of timestamps, as sorted spans that are not empty and do not touch. It records where
// rows have changed. Its size is bounded by merging spans, so it may hold more than was added.
type Spans []Span

// Add returns the union of s and r. It overwrites s.
func (s Spans) Add(r Span) Spans {
	if r.From >= r.To {
		return s
	}
	first, _ := slices.BinarySearchFunc(s, r.From, func(x Span, from int64) int { return cmp.Compare(x.To, from) })
	if first < len(s) && s[first].From <= r.From && r.To <= s[first].To {
		return s // the usual case: many rows have the same timestamps
	}

	end := first
	for ; end < len(s) && s[end].From <= r.To; end++ {
		r.From = min(r.From, s[end].From)
		r.To = max(r.To, s[end].To)
	}
	return slices.Replace(s, first, end, r)
}

// Union returns the union of s and o. It overwrites s.
func (s Spans) Union(o Spans) Spans {
	for _, r := range o {
		s = s.Add(r)
	}
	return s
}

// Limit merges the closest spans until at most n are left. It overwrites s. n must be positive.
func (s Spans) Limit(n int) Spans {
	gap := func(i int) uint64 { return uint64(s[i+1].From) - uint64(s[i].To) }
	for len(s) > n {
		nearest := 0
		for i := range len(s) - 1 {
			if gap(i) < gap(nearest) {
				nearest = i
			}
		}
		s[nearest].To = s[nearest+1].To
		s = slices.Delete(s, nearest+1, nearest+2)
	}
	return s
}

// Overlaps reports whether s has a timestamp of r.
func (s Spans) Overlaps(r Span) bool {
	i := sort.Search(len(s), func(i int) bool { return s[i].To > r.From })
	return i < len(s) && s[i].From < r.To
}

// Within returns a copy of the part of s that lies in [from, to).
func (s Spans) Within(from, to int64) (part Spans) {
	for _, r := range s {
		part = part.Add(Span{From: max(r.From, from), To: min(r.To, to)})
	}
	return part
}

// Intersection returns the timestamps that are in both s and o.
func (s Spans) Intersection(o Spans) (both Spans) {
	for len(s) > 0 && len(o) > 0 {
		both = both.Add(Span{From: max(s[0].From, o[0].From), To: min(s[0].To, o[0].To)})
		if s[0].To < o[0].To {
			s = s[1:]
		} else {
			o = o[1:]
		}
	}
	return both
}

// Append appends the number of spans and their bounds.
func (s Spans) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	for _, r := range s {
		dst = binary.AppendVarint(dst, r.From)
		dst = binary.AppendVarint(dst, r.To)
	}
	return dst
}

// DecodeSpans reads the output of Spans.Append. It fails if there are more than limit spans.
func DecodeSpans(d *unpack.Reader, limit int) (s Spans) {
	n := d.ListLen(2)
	if n > limit {
		d.Invalid("too many time ranges")
		return nil
	}
	for range n {
		s = s.Add(Span{From: d.Varint(), To: d.Varint()})
	}
	return s
}
