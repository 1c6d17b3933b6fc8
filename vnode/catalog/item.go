package catalog

import (
	"cmp"
	"crypto/sha256"
	"slices"
)

// A split copies a vgroup to new vgroups, its successors, in several passes while clients still change
// tables. This file lets a pass find the definitions that it must send. An Item captures one definition,
// and is immutable. Within a replica, == shows whether it has changed since the last pass. Between
// vgroups, whose table IDs differ, Fingerprint shows whether a successor already has it.

// Item is a snapshot of the definition of a table or super table, live or in the trash. Any
// change other than to its rows produces a different item, which the next pass sends again.
type Item struct {
	Table            *Table  // nil for a super table
	Stable           *Stable // the super table itself, or that of a child; nil for a plain table
	Schema           *Schema
	drop, StableDrop *Trashed // the trash entries of Table and of Stable; nil if live
}

// Items lists the catalog in no particular order. The caller holds the store's lock.
func (c *Catalog) Items() []Item {
	list := c.StableItems()
	c.mu.RLock()
	defer c.mu.RUnlock()
	list = slices.Grow(list, len(c.byID)+len(c.trash))
	for t := range c.AllStored {
		list = append(list, Item{t, t.Stable, t.Schema(), c.trash[t.ID], c.trash[t.StableID()]})
	}
	return list
}

// ID returns the ID of the table or super table in this vgroup.
func (it Item) ID() ObjectID {
	if it.Table == nil {
		return it.Stable.ID
	}
	return it.Table.ID
}

// Parent returns the item of a child's super table.
func (it Item) Parent() Item {
	return Item{Stable: it.Stable, Schema: it.Schema, StableDrop: it.StableDrop}
}

// trashed returns the item's own trash entry, or nil.
func (it Item) trashed() *Trashed {
	if it.Table == nil {
		return it.StableDrop
	}
	return it.drop
}

// SortItems sorts items by the log position of their creation or, if in the trash, of their drop.
func SortItems(list []Item) {
	position := func(it Item) ObjectID {
		if t := it.trashed(); t != nil {
			return t.Pos
		}
		return it.ID()
	}
	slices.SortFunc(list, func(a, b Item) int { return cmp.Compare(position(a), position(b)) })
}

// Record encodes the item without log positions, which differ between vgroups. A child table
// refers to its super table by the ID parent.
func (it Item) Record(parent ObjectID) []byte {
	schema := *it.Schema
	schema.Changed = 0
	t := Trashed{Pos: 1} // holds the copy, even if the item is not in the trash
	if it.Table == nil {
		t.Stable = &Stable{Name: it.Stable.Name, Created: it.Stable.Created, Serial: it.Stable.Serial}
		t.Stable.schema.Store(&schema)
	} else {
		t.Table = &Table{Name: it.Table.Name, Created: it.Table.Created, TTL: it.Table.TTL, History: it.Table.History}
		if t.Table.schema.Store(&schema); it.Stable != nil {
			t.Table.Stable = &Stable{ID: parent}
			tags := it.Table.TagValues()
			tags.Set = 0
			t.Table.SetTags(&tags)
		}
	}
	switch drop := it.trashed(); {
	case drop != nil:
		t.Grace, t.SharedAt = drop.Grace, drop.SharedAt
		return t.Record()
	case t.Table != nil:
		return AppendTable(nil, t.Table)
	}
	return AppendStable(nil, t.Stable)
}

// Fingerprint is the first 16 bytes of a SHA-256 hash.
type Fingerprint [16]byte

// Fingerprints computes the fingerprints of items. It caches those of super tables with many columns.
type Fingerprints map[Item]Fingerprint

// Of returns a hash that is equal for an item and its copy in a successor. Tables with
// the same name differ in their creation time.
func (f Fingerprints) Of(it Item) Fingerprint {
	record := it.Record(0)
	switch {
	case it.Table == nil, it.Stable == nil:
	case it.Schema.HasManyColumns():
		parent, ok := f[it.Parent()]
		if !ok {
			parent = f.Of(it.Parent())
			f[it.Parent()] = parent
		}
		record = append(record, parent[:]...)
	default:
		record = append(record, it.Parent().Record(0)...)
	}
	sum := sha256.Sum256(record)
	return Fingerprint(sum[:])
}

// Frozen returns the item's table for a reader, with the schema of the snapshot.
func (it Item) Frozen() *Table { return TableWithSchema{it.Table, it.Schema}.Frozen() }

// StableItems lists the super tables, live or in the trash. The caller holds the store's lock.
func (c *Catalog) StableItems() (list []Item) {
	for stableID, s := range c.StablesByID() {
		list = append(list, Item{Stable: s, Schema: s.Schema(), StableDrop: c.trash[stableID]})
	}
	return list
}
