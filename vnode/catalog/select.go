package catalog

import (
	"iter"
	"maps"
	"slices"

	"github.com/google/btree"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file lists tables in name order while Apply changes them. An iteration reads a page of tables
// under Catalog.mu, yields it without the lock, and then seeks the next key. It is not a snapshot, but
// the names strictly ascend, and it yields every table that exists and matches throughout.

// Selection restricts the children of a super table. The zero value selects all.
type Selection struct {
	From string     // the first name, inclusive
	Tags []TagMatch // a table must satisfy all of them
	Omit *Omission  // may be nil
}

// TagMatch is the condition that a tag, or a member of a JSON tag, has one of several values.
type TagMatch struct {
	Tag string
	Key string // the member of a JSON tag; empty for other tags
	// Values are not NULL, and have the storage class of the tag. For a JSON member they are VARCHAR,
	// BOOL, BIGINT or DOUBLE, and no values means that the member exists.
	Values []col.Value

	// AnyOf, if set, replaces the other fields. A table must satisfy all conditions of one of its elements.
	AnyOf [][]TagMatch
}

// SelectChildren yields the children of s that satisfy sel, in name order. It may yield other children
// too, so the caller must check the tags. It yields nothing if s was dropped before the iteration.
func (c *Catalog) SelectChildren(s *Stable, sel Selection) iter.Seq[*Table] {
	return func(yield func(*Table) bool) {
		cur := c.openChildren(s, sel)
		for t := cur.next(); t != nil && yield(t); {
			t = cur.next()
		}
	}
}

func (c *Catalog) openChildren(s *Stable, sel Selection) *cursor {
	cur := &cursor{catalog: c, from: sortKey{name: sel.From}, lookups: newLookups(s.Schema(), sel.Tags)}
	cur.slots = appendSlots(nil, cur.lookups)
	if sel.Omit != nil {
		cur.omitter = &omitter{Omission: sel.Omit}
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.trash[s.ID] == nil { // by ID, because s may belong to a catalog that a snapshot has replaced
		cur.list = c.ordered[s.ID]
	}
	return cur
}

// TablesFrom yields the visible plain and child tables in name order, starting at name. It merges
// the lists of all super tables, so it starts with one seek in each.
func (c *Catalog) TablesFrom(name string) iter.Seq[*Table] {
	return func(yield func(*Table) bool) {
		const degree = 8
		queue := btree.NewG(degree, func(a, b *cursor) bool { return a.last.sortKey().less(b.last.sortKey()) })
		advance := func(cur *cursor) {
			if cur.next() != nil {
				queue.ReplaceOrInsert(cur)
			}
		}
		for _, cur := range c.openAll(name) {
			advance(cur)
		}
		for previous := ""; queue.Len() > 0; {
			cur, _ := queue.DeleteMin()
			if cur.last.Name != previous && !yield(cur.last) { // a name may move to another list
				return
			}
			previous = cur.last.Name
			advance(cur)
		}
	}
}

func (c *Catalog) openAll(from string) (cursors []*cursor) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for stable, list := range c.ordered {
		if c.trash[stable] == nil {
			cursors = append(cursors, &cursor{catalog: c, list: list, from: sortKey{name: from}})
		}
	}
	return cursors
}

// cursor reads one tableList. It belongs to one goroutine.
type cursor struct {
	catalog *Catalog
	lookups []lookup
	slots   []int      // those that the lookups search
	omitter *omitter   // may be nil
	list    *tableList // nil after the last page
	from    sortKey    // where the next page starts
	page    []*Table   // the unread part of the current page
	last    *Table     // the last result of next
}

const (
	// pageTables is the size of a page without lookups or an omitter. Otherwise a page is the matches of a segment.
	pageTables = 128
	// minIndexedTables is the size of the smallest segment whose index is worth its memory.
	minIndexedTables = 32
)

// next returns the next table, or nil at the end.
func (c *cursor) next() *Table {
	for len(c.page) > 0 || c.list != nil {
		if len(c.page) == 0 {
			c.readPage()
			continue
		}
		t := c.page[0]
		c.page = c.page[1:]
		if c.omitter != nil && c.omitter.omits(t) {
			continue
		}
		if c.last == nil || t.Name != c.last.Name { // the table may have been created again
			c.last = t
			return t
		}
	}
	return nil
}

// readPage reads the next page, which may be empty.
func (c *cursor) readPage() {
	c.catalog.mu.RLock()
	i, at := c.list.seek(c.from)
	s := c.list.segments[i]
	end := len(s.tables)
	switch {
	case len(c.lookups) == 0 && c.omitter == nil && at+pageTables < end:
		end = at + pageTables
		c.from = s.tables[end].sortKey()
	case i+1 < len(c.list.segments):
		c.from = c.list.segments[i+1].start
	default:
		c.list = nil
	}

	var unindexed *segment
	switch {
	case len(c.lookups) == 0:
		c.page = slices.Clone(s.tables[at:end])
	case s.indexed(c.slots):
		c.page = s.matches(c.lookups, at)
	default:
		unindexed = &segment{tables: slices.Clone(s.tables), version: s.version, index: map[int]postings{}}
	}
	if c.omitter != nil {
		c.omitter.begin(s)
	}
	c.catalog.mu.RUnlock()

	if unindexed != nil {
		c.buildIndex(s, unindexed, at)
	}
	if c.omitter != nil && len(c.page) > 0 {
		c.omitter.prepare(c.catalog, s)
	}
}

// buildIndex indexes a private copy of s and reads the page from it, without blocking Apply. It then
// moves the index to s, unless s has changed in the meantime.
func (c *cursor) buildIndex(s, private *segment, from int) {
	for _, slot := range c.slots {
		private.index[slot] = buildPostings(private.tables, slot)
	}
	c.page = private.matches(c.lookups, from)
	if len(private.tables) < minIndexedTables {
		return
	}
	c.catalog.mu.Lock()
	defer c.catalog.mu.Unlock()
	if s.version == private.version {
		maps.Copy(private.index, s.index)
		s.index = private.index
	}
}
