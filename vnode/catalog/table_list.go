package catalog

import (
	"cmp"
	"slices"
	"sort"
	"strings"
)

// tableList holds the children of one super table, or all plain tables, in name order. It is a sorted
// array that is divided into segments, so that a change moves at most one segment. Each segment has
// its own tag index (tag_index.go). Catalog.mu guards the list.
type tableList struct {
	// Invariant: there is at least one segment, and the first starts at the zero key.
	segments []*segment
}

// segment holds the tables from its start up to the start of the next segment.
type segment struct {
	start   sortKey
	tables  []*Table         // sorted; fewer than segmentTables
	version uint64           // counts the changes of tables
	index   map[int]postings // by tag slot; only the slots that queries have used

	dictionaries map[dictionaryKey]*dictionary // of the current version (tag_dictionary.go)
}

func (s *segment) changed() {
	s.version++
	s.dictionaries = nil
}

const (
	segmentBits   = 12
	segmentTables = 1 << segmentBits
)

// sortKey orders tables. It includes the ID because hidden tables may share a name.
type sortKey struct {
	name string
	id   ObjectID
}

func (t *Table) sortKey() sortKey { return sortKey{t.Name, t.ID} }

func (k sortKey) less(o sortKey) bool {
	return cmp.Or(strings.Compare(k.name, o.name), cmp.Compare(k.id, o.id)) < 0
}

func newTableList() *tableList { return &tableList{segments: []*segment{{}}} }

// all returns the tables in a new slice. l may be nil.
func (l *tableList) all() (tables []*Table) {
	if l != nil {
		for _, s := range l.segments {
			tables = append(tables, s.tables...)
		}
	}
	return tables
}

// seek returns the index of the segment that covers key, and the position of key in that segment.
func (l *tableList) seek(key sortKey) (i, at int) {
	i = sort.Search(len(l.segments), func(i int) bool { return key.less(l.segments[i].start) }) - 1
	s := l.segments[i]
	if key == s.start {
		return i, 0
	}
	return i, sort.Search(len(s.tables), func(at int) bool { return !s.tables[at].sortKey().less(key) })
}

// insert adds a table that is not in the list, and splits its segment if that is full.
func (l *tableList) insert(t *Table) {
	i, at := l.seek(t.sortKey())
	s := l.segments[i]
	s.changed()
	s.tables = slices.Insert(s.tables, at, t)
	for slot, p := range s.index {
		s.index[slot] = p.insert(at, t.tags.value(slot))
	}
	if len(s.tables) == segmentTables {
		upper := slices.Clone(s.tables[segmentTables/2:])
		s.tables, s.index = slices.Clone(s.tables[:segmentTables/2]), nil
		l.segments = slices.Insert(l.segments, i+1, &segment{start: upper[0].sortKey(), tables: upper})
	}
}

// remove removes a table that is in the list, and frees the memory of a segment that has shrunk.
func (l *tableList) remove(t *Table) {
	i, at := l.seek(t.sortKey())
	s := l.segments[i]
	s.changed()
	s.tables = slices.Delete(s.tables, at, at+1)
	for slot, p := range s.index {
		s.index[slot] = p.remove(at)
	}
	if len(s.tables) == 0 && i > 0 {
		l.segments = slices.Delete(l.segments, i, i+1)
	} else if len(s.tables) < cap(s.tables)/3 {
		s.tables, s.index = slices.Clone(s.tables), nil
	}
}
