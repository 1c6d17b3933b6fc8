package block

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// Ranges is a set of timestamps, as sorted ranges that are not empty and do not touch. It records where
// rows have changed. Its size is bounded by merging ranges, so it may hold more than was added.
type Ranges []Range

// Add returns the union of s and r. It overwrites s.
func (s Ranges) Add(r Range) Ranges {
	if r.From >= r.To {
		return s
	}
	first, _ := slices.BinarySearchFunc(s, r.From, func(x Range, from int64) int { return cmp.Compare(x.To, from) })
	end := first
	for ; end < len(s) && s[end].From <= r.To; end++ {
		r.From = min(r.From, s[end].From)
		r.To = max(r.To, s[end].To)
	}
	return slices.Replace(s, first, end, r)
}

// Union returns the union of s and o. It overwrites s.
func (s Ranges) Union(o Ranges) Ranges {
	for _, r := range o {
		s = s.Add(r)
	}
	return s
}

// Limit merges the closest ranges until at most n are left. It overwrites s. n must be positive.
func (s Ranges) Limit(n int) Ranges {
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
func (s Ranges) Overlaps(r Range) bool {
	i := sort.Search(len(s), func(i int) bool { return s[i].To > r.From })
	return i < len(s) && s[i].From < r.To
}

// Within returns a copy of the part of s that lies in [from, to).
func (s Ranges) Within(from, to int64) (part Ranges) {
	for _, r := range s {
		part = part.Add(Range{From: max(r.From, from), To: min(r.To, to)})
	}
	return part
}

// Intersection returns the timestamps that are in both s and o.
func (s Ranges) Intersection(o Ranges) (both Ranges) {
	for len(s) > 0 && len(o) > 0 {
		both = both.Add(Range{From: max(s[0].From, o[0].From), To: min(s[0].To, o[0].To)})
		if s[0].To < o[0].To {
			s = s[1:]
		} else {
			o = o[1:]
		}
	}
	return both
}

// Append appends the number of ranges and their bounds.
func (s Ranges) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	for _, r := range s {
		dst = binary.AppendVarint(dst, r.From)
		dst = binary.AppendVarint(dst, r.To)
	}
	return dst
}

// DecodeRanges reads the output of Ranges.Append. It fails if there are more than limit ranges.
func DecodeRanges(d *unpack.Reader, limit int) (s Ranges) {
	n := d.ListLen(2)
	if n > limit {
		d.Invalid("too many time ranges")
		return nil
	}
	for range n {
		s = s.Add(Range{From: d.Varint(), To: d.Varint()})
	}
	return s
}
