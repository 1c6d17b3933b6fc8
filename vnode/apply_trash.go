package vnode

import (
	"bytes"
	"fmt"
	"slices"
)

// What statements do to the trash. Each is a barrier: the catalog is as the entry before
// has left it, or as an interrupted run of the same statement has.

func (a *applier) trash(op Trash) (outcome, error) {
	t, missing := &Trashed{Name: op.Name, Grace: op.Grace, place: a.pos}, faultNoTable
	if op.Stable {
		t.Stable, missing = a.state.catalog.stable(op.Name), faultNoStable
	} else {
		t.Table = a.state.catalog.table(op.Name)
	}
	switch {
	case t.Stable != nil, t.Table != nil:
		return outcome{}, a.putTrashed(t)
	case op.IfExists:
		return outcome{result: Result{Existed: true}}, nil
	}
	return outcome{fault: missing}, nil
}

func (a *applier) putTrashed(t *Trashed) error {
	a.state.catalog.addTrashed(t)
	return a.putObject(t.id(), t.record())
}

func (a *applier) purge(op Purge) (outcome, error) {
	t := a.state.catalog.findTrashed(op.Name, op.Dropped)
	if t == nil {
		return outcome{fault: faultNotInTrash}, nil
	}
	return outcome{}, a.purgeTrashed(t)
}

func (a *applier) purgeTrashed(t *Trashed) error {
	stone, children := a.state.catalog.purge(t)
	a.purged = append(append(a.purged, children...), stone)
	return a.putTombstone(stone)
}

func (a *applier) undrop(op Undrop) (outcome, error) {
	c := a.state.catalog
	t := c.findTrashed(op.Name, op.Dropped)
	switch {
	case t == nil:
		return outcome{fault: faultNotInTrash}, nil
	case t.Stable != nil:
		return a.undropStable(t)
	case c.trashedOf(t.Table.under()) != nil:
		return outcome{fault: faultStableInTrash}, nil
	case !a.fits(t.Table):
		return outcome{fault: faultNameTaken}, nil
	}
	return outcome{}, a.undropTables([]*Table{t.Table})
}

// undropStable moves the children to the live super table of that name, which is made if
// there is none. The one in the trash goes last, so a run that was interrupted goes on.
func (a *applier) undropStable(old *Trashed) (outcome, error) {
	c := a.state.catalog
	live := c.stable(old.Name)
	switch {
	case c.table(old.Name) != nil, live != nil && (!live.Schema().equal(old.Stable.Schema()) || !slices.Equal(live.Tags, old.Stable.Tags)):
		return outcome{fault: faultNameTaken}, nil
	case live == nil:
		live = &Stable{Name: old.Name, Tags: old.Stable.Tags, Created: old.Stable.Created, id: a.pos}
		live.schema.Store(old.Stable.Schema())
		c.addStable(live)
		if err := a.putObject(live.id, appendStable(nil, live)); err != nil {
			return outcome{}, err
		}
	}
	if err := a.sync(); err != nil { // a child without its super table counts as dropped
		return outcome{}, err
	}
	if err := a.moveChildren(old, live); err != nil {
		return outcome{}, err
	}
	if err := a.sync(); err != nil {
		return outcome{}, err
	}
	return outcome{}, a.purgeTrashed(old)
}

// moveChildren gives the children of a super table in the trash to a live one. A child
// stays in the trash if it was dropped earlier, or if its name is taken.
func (a *applier) moveChildren(from *Trashed, to *Stable) error {
	var back []*Table
	for _, child := range a.state.catalog.hiddenUnder(from.Stable) {
		moved, drop := child.movedTo(to), a.state.catalog.trashedOf(child.id)
		if drop == nil && a.fits(moved) {
			back = append(back, moved)
			continue
		}
		if drop == nil {
			drop = from
		}
		if err := a.putTrashed(&Trashed{Name: child.Name, Table: moved, Grace: drop.Grace, place: drop.place}); err != nil {
			return err
		}
	}
	return a.undropTables(back)
}

// fits reports whether a hidden table can have its name back: it is free, or a table has
// it whose blocks can be read as its own. INSERT ... USING makes such a table within a
// second of a wrong DROP.
func (a *applier) fits(t *Table) bool {
	if namesake := a.state.catalog.table(t.Name); namesake != nil {
		return namesake.Stable == t.Stable && namesake.Schema().equal(t.Schema())
	}
	return a.state.catalog.stable(t.Name) == nil
}

// undropTables brings tables back that fit, each with the rows of its namesake. These are
// copied, and not the old ones, as they are usually few: see UndropBytes.
func (a *applier) undropTables(tables []*Table) error {
	for _, t := range tables {
		if namesake := a.state.catalog.table(t.Name); namesake != nil {
			if err := a.copyBlocks(namesake, t); err != nil {
				return fmt.Errorf("undrop table %s: %w", t.Name, err)
			}
		}
	}
	if err := a.sync(); err != nil {
		return err
	}
	for _, t := range tables {
		record := appendTable(nil, t)
		if err := a.makeRoom(len(record) + MaxNameBytes); err != nil { // both change in one transaction
			return err
		}
		if namesake := a.state.catalog.table(t.Name); namesake != nil {
			stone := &tombstone{id: namesake.id, name: t.Name, under: t.under(), dropped: a.pos}
			a.purged = append(a.purged, stone)
			if err := a.putTombstone(stone); err != nil {
				return err
			}
		}
		a.state.catalog.unhide(t)
		if err := a.putObject(t.id, record); err != nil {
			return err
		}
	}
	return nil
}

// copyBlocks stores the blocks of one table as those of another, too. Rows keep their
// versions, so to do it twice changes nothing.
func (a *applier) copyBlocks(from, to *Table) error {
	txn := a.state.db.NewTransaction(false)
	defer txn.Discard()
	to.widen(from.span.Load())
	if err := a.b.set(appendSpanKey(nil, to.id, to.span.Load()), nil); err != nil {
		return err
	}
	return walk(txn, appendObjectKey(nil, keyBlock, from.id), func(key, record []byte) error {
		h, err := storedHead(record)
		if err != nil {
			return err
		}
		if err := a.makeRoom(h.size); err != nil { // a block and its values are one transaction
			return err
		}
		a.state.compactor.noteBlock(to, &h)
		a.state.changes.note(to.id, Range{From: h.first, To: h.last + 1}, 0)
		copied := append(appendObjectKey(nil, keyBlock, to.id), key[tableKeyBytes:]...)
		if apart := valuesKey(key, record); apart != nil {
			item, err := txn.Get(apart)
			if err == nil {
				err = item.Value(func(values []byte) error { return a.b.set(valuesKey(copied, record), bytes.Clone(values)) })
			}
			if err != nil {
				return fmt.Errorf("copy values: %w", err)
			}
		}
		return a.b.set(copied, bytes.Clone(record))
	})
}
