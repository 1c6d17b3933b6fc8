// Package terms summarizes a Raft log by its terms, so that two logs can be compared even after
// their entries are compacted (R53 in docs/internals/quorum.md).
//
// A History is a set of facts about one log. It may be incomplete: a missing fact can hide a
// conflict, but never causes one.
package terms

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// MaxSpans limits a History. The oldest terms are discarded first.
const MaxSpans = 64

// A Span describes one term.
type Span struct {
	Term        id.Term
	Leader      id.Replica // zero if unknown
	First, Last id.Index   // these entries, and possibly more, are of Term; zero if none is known
}

// A History has at most one Span for each term, in ascending order.
type History []Span

// Add merges s into h. It reports whether anything changed other than the end of a Span.
func (h *History) Add(s Span) bool {
	i, found := slices.BinarySearchFunc(*h, s, func(a, b Span) int { return cmp.Compare(a.Term, b.Term) })
	if !found {
		*h = slices.Insert(*h, i, s)
		*h = (*h)[max(0, len(*h)-MaxSpans):]
		return true
	}

	was := (*h)[i]
	s.Leader, s.Last = cmp.Or(was.Leader, s.Leader), max(was.Last, s.Last)
	wasEarlier := was.First != 0 && was.First < s.First
	if s.First == 0 || wasEarlier {
		s.First = was.First
	}
	(*h)[i] = s
	return s.Leader != was.Leader || s.First != was.First
}

// Compare returns an error if h and other cannot describe the same log. In one log, a term has one
// leader, and its entries precede those of all later terms.
func (h History) Compare(other History) error {
	for _, a := range h {
		for _, b := range other {
			switch {
			case a.Term == b.Term && a.Leader != b.Leader && a.Leader != 0 && b.Leader != 0:
				return fmt.Errorf("term %d had two masters", a.Term)
			case a.overruns(b):
				return overlapError(a, b)
			case b.overruns(a):
				return overlapError(b, a)
			}
		}
	}
	return nil
}

// Reaches reports whether term is known to have continued at least up to index.
func (h History) Reaches(term id.Term, index id.Index) bool {
	return slices.ContainsFunc(h, func(s Span) bool { return s.Term == term && s.Last >= index })
}

// overruns reports whether s is an earlier term than next, but does not end before next begins.
func (s Span) overruns(next Span) bool {
	return s.Term < next.Term && next.First != 0 && s.Last >= next.First
}

func overlapError(s, next Span) error {
	return fmt.Errorf("term %d continued to entry %d, although term %d had begun by entry %d", s.Term, s.Last, next.Term, next.First)
}

// Encode returns the encoding of h: a count, and four uvarints for each term.
func (h History) Encode() []byte {
	b := binary.AppendUvarint(nil, uint64(len(h)))
	for _, s := range h {
		for _, v := range [...]uint64{uint64(s.Term), uint64(s.Leader), uint64(s.First), uint64(s.Last)} {
			b = binary.AppendUvarint(b, v)
		}
	}
	return b
}

// Decode decodes and validates the output of Encode. Empty input is an empty History.
func Decode(b []byte) (History, error) {
	if len(b) == 0 {
		return nil, nil
	}

	d := unpack.From(b)
	var h History
	for i := range d.Count(MaxSpans, 4) {
		s := Span{Term: id.Term(d.Uvarint()), Leader: id.Replica(d.Uvarint()), First: id.Index(d.Uvarint()), Last: id.Index(d.Uvarint())}
		if s.First > s.Last || i > 0 && s.Term <= h[i-1].Term {
			d.Fail(fmt.Errorf("term history: term %d is out of order", s.Term))
		}
		h = append(h, s)
	}
	return h, d.End()
}
