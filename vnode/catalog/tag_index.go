package catalog

import (
	"encoding/json"
	"hash/maphash"
	"math/bits"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file has the inverted index of tag values. A map from each value to its tables would take more
// memory than the tables, and seconds to build at startup. Instead, each segment of a tableList has a
// sorted array of hashes for each tag, at four bytes per table. The first query that needs an array
// builds it, and Apply then keeps it up to date. A lookup is one binary search in each segment.
//
// The index is by slot, so ADD, DROP and RENAME TAG do not affect it. It is not persisted. Catalog.mu
// guards it. A segment is up to 4,096 tables that are adjacent by name, and a slot is the permanent
// number of a tag. Hashes
// collide, so a lookup also returns about one in a million of the other tables.

// A term is the hash of something that a query can look up: the value of a tag, the key of a JSON
// member, or its key and value. The low segmentBits bits are zero.
type term = uint32

const (
	positionMask = segmentTables - 1
	// maxIndexedMembers bounds the index entries of a JSON value. A value with more members has only
	// the term unindexedJSON, which every lookup of a member includes.
	maxIndexedMembers      = 64
	unindexedJSON     term = 0
)

var termSeed = maphash.MakeSeed()

// termOf returns the same term for values that are ==, such as 0 and -0.
func termOf[T comparable](v T) term { return term(maphash.Comparable(termSeed, v)) &^ positionMask }

// scalarTerm returns the term of a value of a tag that has type t.
func scalarTerm(t col.Type, v col.Value) term {
	switch {
	case t == col.TypeFloat:
		return termOf(float32(v.Float))
	case t.Storage() == col.StoreFloats:
		return termOf(v.Float)
	case t.Storage() == col.StoreInts:
		return termOf(v.Int)
	}
	return termOf(v.Text)
}

// jsonMember is a member of a JSON object whose value is a string, bool or float64.
type jsonMember struct {
	key   string
	value any
}

// memberTerm returns the term of a JSON member that equals v.
func memberTerm(key string, v col.Value) term {
	switch {
	case v.Type == col.TypeBool:
		return termOf(jsonMember{key, v.Int != 0})
	case v.Type.Storage() == col.StoreInts:
		return termOf(jsonMember{key, float64(v.Int)})
	case v.Type.Storage() == col.StoreFloats:
		return termOf(jsonMember{key, v.Float})
	}
	return termOf(jsonMember{key, v.Text})
}

// postings is the index of one tag slot in one segment. Each entry is a term plus the position of a
// table in the segment. The entries are sorted.
type postings []uint32

func buildPostings(tables []*Table, slot int) postings {
	p := make(postings, 0, len(tables))
	for at, t := range tables {
		p = appendEntries(p, uint32(at), t.tags.value(slot))
	}
	slices.Sort(p)
	return p
}

// appendEntries appends the index entries of the table at a position, whose tag has the value v.
func appendEntries(dst []uint32, at uint32, v col.Value) []uint32 {
	if v.IsNull() {
		return dst
	}
	if v.Type != col.TypeJSON {
		return append(dst, scalarTerm(v.Type, v)|at)
	}
	var object map[string]any
	if err := json.Unmarshal([]byte(v.Text), &object); err != nil || len(object) > maxIndexedMembers {
		return append(dst, unindexedJSON|at)
	}
	for key, value := range object {
		dst = append(dst, termOf(key)|at)
		switch value.(type) {
		case string, bool, float64:
			dst = append(dst, termOf(jsonMember{key, value})|at)
		}
	}
	return dst
}

// insert updates p for a table with the value v that was inserted at a position. The later tables move
// up by one. The position is in the low bits of an entry and cannot overflow, so p stays sorted.
func (p postings) insert(at int, v col.Value) postings {
	for i, entry := range p {
		if int(entry&positionMask) >= at {
			entry++
		}
		p[i] = entry
	}
	for _, entry := range appendEntries(nil, uint32(at), v) {
		i, _ := slices.BinarySearch(p, entry)
		p = slices.Insert(p, i, entry)
	}
	return p
}

// remove updates p for the removal of the table at a position.
func (p postings) remove(at int) postings {
	kept := p[:0]
	for _, entry := range p {
		position := int(entry & positionMask)
		if position > at {
			entry--
		}
		if position != at {
			kept = append(kept, entry)
		}
	}
	return kept
}

// positionSet is a bitmap of positions in a segment.
type positionSet [segmentTables / 64]uint64

// find returns the positions that have any of the terms.
func (p postings) find(terms []term) (found positionSet) {
	for _, t := range terms {
		for i, _ := slices.BinarySearch(p, t); i < len(p) && p[i]&^positionMask == t; i++ {
			at := p[i] & positionMask
			found[at/64] |= 1 << (at % 64)
		}
	}
	return found
}

// lookup is a TagMatch in terms of the index: the slot must have one of the terms.
type lookup struct {
	slot  int
	terms []term
	anyOf [][]lookup // if set, it replaces the other fields; no element is empty
}

// newLookups translates the conditions that the index can answer.
func newLookups(s *Schema, conditions []TagMatch) (lookups []lookup) {
	for _, m := range conditions {
		if l, ok := newLookup(s, m); ok {
			lookups = append(lookups, l)
		}
	}
	return lookups
}

// newLookup translates m. It returns false if the index cannot answer m.
func newLookup(s *Schema, m TagMatch) (l lookup, ok bool) {
	if m.AnyOf != nil {
		for _, branch := range m.AnyOf {
			lookups := newLookups(s, branch)
			if lookups == nil { // any table may satisfy this branch
				return l, false
			}
			l.anyOf = append(l.anyOf, lookups)
		}
		return l, true
	}

	i := IndexOf(s.tags, m.Tag)
	if i < 0 {
		return l, false
	}
	l.slot = s.Slot(i)
	switch t := s.tags[i].Type; {
	case t == col.TypeDecimal, (t == col.TypeJSON) != (m.Key != ""): // equal values may differ in their text
		return l, false
	case t != col.TypeJSON:
		for _, v := range m.Values {
			l.terms = append(l.terms, scalarTerm(t, v))
		}
	case len(m.Values) == 0:
		l.terms = []term{unindexedJSON, termOf(m.Key)}
	default:
		l.terms = []term{unindexedJSON}
		for _, v := range m.Values {
			l.terms = append(l.terms, memberTerm(m.Key, v))
		}
	}
	slices.Sort(l.terms)
	l.terms = slices.Compact(l.terms)
	return l, true
}

// appendSlots appends the slots that the lookups search, unless slots has them.
func appendSlots(slots []int, lookups []lookup) []int {
	for _, l := range lookups {
		for _, branch := range l.anyOf {
			slots = appendSlots(slots, branch)
		}
		if l.anyOf == nil && !slices.Contains(slots, l.slot) {
			slots = append(slots, l.slot)
		}
	}
	return slots
}

// indexed reports whether s has the postings of the slots.
func (s *segment) indexed(slots []int) bool {
	return !slices.ContainsFunc(slots, func(slot int) bool { return s.index[slot] == nil })
}

// findAll returns the positions that satisfy all lookups, of which there must be at least one.
func (s *segment) findAll(lookups []lookup) positionSet {
	found := s.find(lookups[0])
	for _, l := range lookups[1:] {
		if found == (positionSet{}) {
			break
		}
		for i, word := range s.find(l) {
			found[i] &= word
		}
	}
	return found
}

// find returns the positions that satisfy l.
func (s *segment) find(l lookup) (found positionSet) {
	if l.anyOf == nil {
		return s.index[l.slot].find(l.terms)
	}
	for _, branch := range l.anyOf {
		for i, word := range s.findAll(branch) {
			found[i] |= word
		}
	}
	return found
}

// matches returns the tables at or after a position that satisfy all lookups. There must be at least
// one lookup, and s must be indexed for them.
func (s *segment) matches(lookups []lookup, from int) (tables []*Table) {
	for i, word := range s.findAll(lookups) {
		for ; word != 0; word &= word - 1 {
			if at := i*64 + bits.TrailingZeros64(word); at >= from {
				tables = append(tables, s.tables[at])
			}
		}
	}
	return tables
}
