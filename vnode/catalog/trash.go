package catalog

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file defines the entries of the trash, their records, and the lookups on them.
// A table in the trash releases its name, but keeps its record and its rows.
//
//	        Trash             Purge
//	live ──────────▶ trash ──────────▶ gone
//	  ▲                │
//	  └──── Undrop ────┘
//
// The children of a super table in the trash are hidden with it; their records do not change.
// Nothing here reads a clock: the node proposes Purge when the grace period has ended.
//
// The trash is part of the catalog. Only Apply changes it; other goroutines read it under Catalog.mu.
//
// A drop is shared if pipes replicate it between clusters, and local otherwise. An UNDROP in another
// cluster can undo only a shared drop (RevivedBy).

// Grace holds when an object was dropped and until when it is kept, in Unix milliseconds. Dropped
// distinguishes objects with the same name in the trash. The zero Grace purges the object at once.
type Grace struct{ Dropped, Until int64 }

// AppendGrace appends g as two varints.
func AppendGrace(dst []byte, g Grace) []byte {
	return binary.AppendVarint(binary.AppendVarint(dst, g.Dropped), g.Until)
}

// DecodeGrace reads the output of AppendGrace.
func DecodeGrace(d *unpack.Reader) Grace { return Grace{Dropped: d.Varint(), Until: d.Varint()} }

// Trashed is a table or super table in the trash: either Table or Stable is set.
type Trashed struct {
	Name   string
	Table  *Table
	Stable *Stable
	Grace

	Pos      ObjectID      // log position of the drop
	SharedAt hlc.Timestamp // the time of the drop if it is shared; zero if it is local

	// Delivered is true if a pipe has brought the drop. It only serves an alarm, and is not stored; see IsFromPipe.
	Delivered bool
}

// Created returns when the table or super table was created.
func (t *Trashed) Created() time.Time {
	if t.Stable != nil {
		return t.Stable.Created
	}
	return t.Table.Created
}

// ID returns the ID of the table or super table.
func (t *Trashed) ID() ObjectID {
	if t.Stable != nil {
		return t.Stable.ID
	}
	return t.Table.ID
}

// Record encodes the record of the live object with trashedVersion, followed by the drop.
func (t *Trashed) Record() (record []byte) {
	if t.Stable != nil {
		record = AppendStable(nil, t.Stable)
	} else {
		record = AppendTable(nil, t.Table)
	}
	record[0] = trashedVersion
	return binary.AppendUvarint(AppendGrace(binary.AppendUvarint(record, uint64(t.Pos)), t.Grace), uint64(t.SharedAt))
}

// Trashed lists the trash in the order of the drops.
func (c *Catalog) Trashed() []*Trashed {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.SortedFunc(maps.Values(c.trash), byDrop)
}

func byDrop(a, b *Trashed) int {
	return cmp.Or(cmp.Compare(a.Pos, b.Pos), cmp.Compare(a.ID(), b.ID()))
}

// FindTrashed returns the trash entry with the given name and drop time, or nil.
func (c *Catalog) FindTrashed(name string, dropped int64) *Trashed {
	return c.lastTrashed(func(t *Trashed) bool { return t.Name == name && t.Dropped == dropped })
}

// DroppedWith reports whether a drop has hidden the table with an ID. nil stands for the drop of the database.
func (c *Catalog) DroppedWith(table ObjectID, drop *Trashed) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	t := c.byID[table]
	switch {
	case drop == nil:
		return visible(t) != nil
	case drop.Table != nil:
		return drop.Table.ID == table
	}
	return t != nil && t.Stable != nil && t.Stable.ID == drop.Stable.ID
}

// RevivedBy returns this cluster's copy of a table or super table that another cluster has
// undropped, or nil. parent is the super table of a child.
func (c *Catalog) RevivedBy(ident Identity, parent *Stable, i Incarnation) *Trashed {
	if !i.Undropped {
		return nil
	}
	return c.lastTrashed(func(t *Trashed) bool {
		switch {
		case t.Name != ident.Name || t.SharedAt == 0:
			return false
		case t.Stable != nil:
			return ident.Stable && i.Revives(t.Stable.Schema().Incarnation)
		}
		return !ident.Stable && t.Table.Stable == parent && i.Revives(t.Table.Incarnation)
	})
}

// lastTrashed returns the match that was dropped last, or nil.
func (c *Catalog) lastTrashed(matches func(*Trashed) bool) (found *Trashed) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, t := range c.trash {
		if matches(t) && (found == nil || byDrop(t, found) > 0) {
			found = t
		}
	}
	return found
}

// DropTime returns when the DROP was run, on whichever cluster. It is meaningless for a local drop.
func (t *Trashed) DropTime() time.Time { return t.SharedAt.Time() }

// IsFromPipe reports whether another cluster ran the DROP. It is meaningless for a local drop. After a
// restart it relies on the clocks: a cluster starts the grace period of its own DROP before it dates the statement.
func (t *Trashed) IsFromPipe() bool { return t.Delivered || t.Dropped > t.DropTime().UnixMilli() }
