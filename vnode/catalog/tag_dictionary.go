package catalog

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file has the second part of the tag index. The postings in tag_index.go are hashes, so they cannot
// list values or test a pattern. A dictionary has the distinct values of one tag or JSON member in one
// segment. A query can then decide once for each value, and need not touch the tables that it omits.
//
// The first query that needs a dictionary builds it, and any change of the segment discards it. It is
// immutable, and not persisted.

// Omission leaves tables out of a Selection by the value of a tag, or of a member of a JSON tag.
type Omission struct {
	Schema *Schema
	Tag    int    // the index in Schema
	Key    string // the member of a JSON tag
	// Omits is called with the result of ValueOf just before a table would be yielded, without a lock.
	// Once it has returned true for a value, it may not be asked again.
	Omits func(col.Value) bool
}

// ValueOf returns the value of t by which o decides. A JSON member is a VARCHAR if it is a text, and
// otherwise JSON. A floating-point tag has its bits in Int, so that == tells all values apart.
func (o *Omission) ValueOf(t *Table) col.Value {
	v := o.Schema.Tag(t, o.Tag)
	if v.Type != col.TypeJSON {
		return col.Value{Type: v.Type, Int: v.Int | int64(math.Float64bits(v.Float)), Text: v.Text}
	}
	v.Text = sql.MemberOf(v.Text, o.Key)
	if text, ok := sql.JSONText(v.Text); ok {
		return col.Value{Type: col.TypeVarchar, Text: text}
	}
	return v
}

// A segment keeps up to maxDictionaries, and only those with several tables for each value. That bounds
// their memory at about 50 bytes for each table.
const (
	maxDictionaries   = 4
	minTablesPerValue = 4
)

type dictionaryKey struct {
	slot int
	key  string
}

type dictionary struct {
	values []col.Value // their texts share the memory of the tables
	codes  []uint16    // by position, the index in values
}

// omitter applies an Omission to the pages of a cursor, each of which lies within one segment.
type omitter struct {
	*Omission

	// The current segment, as it was when the page was read:
	tables  []*Table
	version uint64
	*dictionary
	omitted []bool // by code
	at      int    // the position of the last table that was tested
}

func (o *omitter) key() dictionaryKey { return dictionaryKey{o.Schema.Slot(o.Tag), o.Key} }

// begin starts a segment. The caller must hold Catalog.mu, and then call prepare without it.
func (o *omitter) begin(s *segment) {
	o.tables = append(o.tables[:0], s.tables...)
	o.version, o.dictionary = s.version, s.dictionaries[o.key()]
}

// prepare builds the dictionary if s had none, without blocking Apply.
func (o *omitter) prepare(c *Catalog, s *segment) {
	if o.dictionary == nil {
		o.build()
		if len(o.tables) >= max(minIndexedTables, minTablesPerValue*len(o.values)) {
			o.store(c, s)
		}
	}
	o.omitted, o.at = make([]bool, len(o.values)), 0
}

func (o *omitter) build() {
	o.dictionary = &dictionary{codes: make([]uint16, len(o.tables))}
	codes := map[col.Value]uint16{}
	for at, t := range o.tables {
		v := o.ValueOf(t)
		code, ok := codes[v]
		if !ok {
			code = uint16(len(o.values))
			codes[v] = code
			o.values = append(o.values, v)
		}
		o.codes[at] = code
	}
}

// store gives the dictionary to s, unless s has changed in the meantime.
func (o *omitter) store(c *Catalog, s *segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.version != o.version {
		return
	}
	if s.dictionaries == nil {
		s.dictionaries = map[dictionaryKey]*dictionary{}
	}
	for key := range s.dictionaries { // evicts at random
		if len(s.dictionaries) == maxDictionaries {
			delete(s.dictionaries, key)
		}
	}
	s.dictionaries[o.key()] = o.dictionary
}

// omits tests the next table of the page.
func (o *omitter) omits(t *Table) bool {
	for o.tables[o.at] != t {
		o.at++
	}
	code := o.codes[o.at]
	o.omitted[code] = o.omitted[code] || o.Omits(o.values[code])
	return o.omitted[code]
}
