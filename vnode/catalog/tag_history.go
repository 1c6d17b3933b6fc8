package catalog

import "strings"

// This file remembers recently replaced tag values, so that a query of many pages can keep the values
// that it began with. Every replica records them, which lets a new leader continue the query. They are
// not persisted.

// maxTagHistoryBytes bounds the history of a vgroup, which then holds about 2,000 changes.
const maxTagHistoryBytes = 256 << 10

// tagHistory holds the newest changes, oldest first. Catalog.mu guards it.
type tagHistory struct {
	changes []tagChange
	bytes   int
}

// tagChange says that a table had the tags old until the statement at a log position.
type tagChange struct {
	table, at ObjectID
	old       encodedTags
}

func (c tagChange) bytes() int { return 64 + len(c.old) }

// setAt returns TagValues.Set.
func (e encodedTags) setAt() ObjectID {
	_, set, _ := e.open()
	return set
}

// record notes that next replaces old, which may be nil.
func (h *tagHistory) record(old, next *Table) {
	if old == nil || old.tags == next.tags {
		return
	}
	change := tagChange{table: old.ID, at: next.tags.setAt(), old: encodedTags(strings.Clone(string(old.tags)))}
	h.changes = append(h.changes, change)
	h.bytes += change.bytes()
	for h.bytes > maxTagHistoryBytes {
		h.bytes -= h.changes[0].bytes()
		h.changes[0] = tagChange{}
		h.changes = h.changes[1:]
	}
}

// RetaggedSince reports whether the history has a change at or after a log position.
func (c *Catalog) RetaggedSince(position ObjectID) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	changes := c.tagHistory.changes
	return len(changes) > 0 && changes[len(changes)-1].at >= position
}

// WithTagsBefore returns t with the tags that it had before a log position. If the history no longer
// has them, the result has later ones.
func (c *Catalog) WithTagsBefore(t *Table, position ObjectID) *Table {
	if t.Stable == nil || t.tags.setAt() < position {
		return t
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, change := range c.tagHistory.changes {
		if change.table == t.ID && change.at >= position {
			former := t.Clone()
			former.tags = change.old
			return former
		}
	}
	return t
}
