package catalog

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file lets a query of many pages distinguish expiry from the changes that could falsify its result.
//
// A super table is disturbed when it or a child enters or leaves the trash, or when the name of a tag
// gets another value for a child. New children, new tags, changes of columns and expiry do not disturb it.
//
// Invariant: Apply records a disturbance before readers can see its effect.

// Disturb records a disturbance at a log position. Only Apply may call it.
func (s *Stable) Disturb(position ObjectID) { s.disturbed.Store(uint64(position)) }

// DisturbedSince reports whether s was created or disturbed at or after a log position. It does not know
// the disturbances before the catalog was loaded.
func (s *Stable) DisturbedSince(position ObjectID) bool {
	return max(s.ID, ObjectID(s.disturbed.Load())) >= position
}

// KeepsTagsOf reports whether each tag of old has the same name and slot in s.
func (s *Schema) KeepsTagsOf(old *Schema) bool {
	for i, tag := range old.tags {
		if i >= len(s.tags) || s.tags[i].Name != tag.Name || s.Slot(i) != old.Slot(i) {
			return false
		}
	}
	return true
}

// Extends reports whether s has only added or widened columns and tags since old.
func (s *Schema) Extends(old *Schema) bool {
	if len(s.ids) < len(old.ids) || !slices.Equal(s.ids[:len(old.ids)], old.ids) {
		return false
	}
	same := func(a, b col.Column) bool { return a.Name == b.Name && a.Type == b.Type }
	return slices.EqualFunc(s.all[:len(old.all)], old.all, same) && s.KeepsTagsOf(old)
}

// PutDisturbs reports whether PutTable(t) would disturb a super table. It compares the values of tags,
// because a pipe delivers them in a new version whenever its source creates an expired series again.
func (c Editor) PutDisturbs(t *Table) bool {
	if t.Stable == nil {
		return false
	}
	old := c.byID[t.ID]
	if old == nil {
		return c.trash[t.ID] != nil
	}
	schema := t.Schema()
	for i := range schema.tags {
		if schema.Tag(old, i) != schema.Tag(t, i) {
			return true
		}
	}
	return false
}
