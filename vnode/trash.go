package vnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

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
// The trash is part of the catalog. Only Apply changes it; other goroutines read it under
// catalog.mu. An orphan is a child of a purged super table whose records are not yet deleted. Only
// Apply uses the list of orphans.

// Grace holds when an object was dropped and until when it is kept, in Unix milliseconds. Dropped
// distinguishes objects with the same name in the trash. The zero Grace purges the object at once.
type Grace struct{ Dropped, Until int64 }

func appendGrace(dst []byte, g Grace) []byte {
	return binary.AppendVarint(binary.AppendVarint(dst, g.Dropped), g.Until)
}

func decodeGrace(d *unpack.Reader) Grace { return Grace{Dropped: d.Varint(), Until: d.Varint()} }

// Trashed is a table or super table in the trash: either Table or Stable is set.
type Trashed struct {
	Name   string
	Table  *Table
	Stable *Stable
	Grace

	pos    objectID      // log position of the drop
	shared hlc.Timestamp // the time of the drop if it is shared; zero if it is local
}

// Created returns when the table or super table was created.
func (t *Trashed) Created() time.Time {
	if t.Stable != nil {
		return t.Stable.Created
	}
	return t.Table.Created
}

func (t *Trashed) id() objectID {
	if t.Stable != nil {
		return t.Stable.id
	}
	return t.Table.id
}

// record encodes the record of the live object with trashedVersion, followed by the drop.
func (t *Trashed) record() (record []byte) {
	if t.Stable != nil {
		record = appendStable(nil, t.Stable)
	} else {
		record = appendTable(nil, t.Table)
	}
	record[0] = trashedVersion
	return binary.AppendUvarint(appendGrace(binary.AppendUvarint(record, uint64(t.pos)), t.Grace), uint64(t.shared))
}

// Trashed lists the trash in the order of the drops.
func (c *catalog) Trashed() []*Trashed {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.SortedFunc(maps.Values(c.trash), byDrop)
}

func byDrop(a, b *Trashed) int {
	return cmp.Or(cmp.Compare(a.pos, b.pos), cmp.Compare(a.id(), b.id()))
}

// findTrashed returns the trash entry with the given name and drop time, or nil.
func (c *catalog) findTrashed(name string, dropped int64) *Trashed {
	return c.lastTrashed(func(t *Trashed) bool { return t.Name == name && t.Dropped == dropped })
}

// revivedBy returns this cluster's copy of a table or super table that another cluster has
// undropped, or nil. under is the super table of a child.
func (c *catalog) revivedBy(ident identity, under *Stable, i incarnation) *Trashed {
	if !i.undropped {
		return nil
	}
	return c.lastTrashed(func(t *Trashed) bool {
		switch {
		case t.Name != ident.name || t.shared == 0:
			return false
		case t.Stable != nil:
			return ident.stable && i.revives(t.Stable.Schema().incarnation)
		}
		return !ident.stable && t.Table.Stable == under && i.revives(t.Table.incarnation)
	})
}

// lastTrashed returns the match that was dropped last, or nil.
func (c *catalog) lastTrashed(matches func(*Trashed) bool) (found *Trashed) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, t := range c.trash {
		if matches(t) && (found == nil || byDrop(t, found) > 0) {
			found = t
		}
	}
	return found
}

// addTrashed moves a table or super table into the trash, and releases its name.
func (c catalogEditor) addTrashed(t *Trashed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trash[t.id()] = t
	c.removals.Add(1)
	if t.Table != nil {
		c.removeLocked(t.Table.id)
		return
	}
	t.Stable.dropped.Store(true)
	if c.stables[t.Name] == t.Stable {
		delete(c.stables, t.Name)
	}
}

// purge removes a table or super table from the trash. A super table's children become orphans.
func (c catalogEditor) purge(t *Trashed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if delete(c.trash, t.id()); t.Stable == nil {
		return
	}
	t.Stable.purged = true
	c.orphans = append(c.orphans, c.children[t.Stable.id], map[objectID]*Table{}) // the second is for children in the trash
	delete(c.children, t.Stable.id)
	for of, child := range c.trash {
		if child.Table != nil && child.Table.Stable == t.Stable {
			delete(c.trash, of)
			c.orphans[len(c.orphans)-1][of] = child.Table
		}
	}
}

// takeOrphans removes up to n orphans from the catalog and returns their ids. The order may
// differ among replicas, which is harmless: nothing reads the records of an orphan.
func (c catalogEditor) takeOrphans(n int) (taken []objectID) {
	for ; len(c.orphans) > 0; c.orphans = slices.Delete(c.orphans, 0, 1) {
		for of := range c.orphans[0] {
			if len(taken) == n {
				return taken
			}
			delete(c.orphans[0], of)
			c.mu.Lock()
			c.removeLocked(of)
			c.mu.Unlock()
			taken = append(taken, of)
		}
	}
	return taken
}

// TrashedRows is one batch of the rows of a table in the trash.
type TrashedRows struct {
	Table  *Table
	Schema *Schema // of Rows; a child table has the current schema of its super table
	Rows   *sql.Rows
	More   bool // later rows may follow
}

// ReadTrashed returns the first rows at or after from that UNDROP would restore for a plain or
// child table. A batch has at most BatchRows rows and about 2 MiB. Like Scan, it reads the state
// that this replica has applied. It returns ErrNotInTrash or ErrStableInTrash as Undrop does.
func (v *Vnode) ReadTrashed(ctx context.Context, name string, dropped, from int64) (out TrashedRows, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, st *View) error {
		in, err := st.openTrashed(name, dropped, Range{From: from, To: math.MaxInt64})
		if err != nil {
			return err
		}
		defer in.view.Close()
		out = TrashedRows{Table: in.tables[0], Schema: in.schema}
		out.Rows, out.More, err = in.firstBatch(ctx)
		return err
	})
	return out, err
}

// firstBatch returns the first batch of rows of the snapshot's only table, and whether more may follow.
func (in *querySnapshot) firstBatch(ctx context.Context) (rows *sql.Rows, more bool, err error) {
	source := in.reader()
	defer source.close()
	rows, limit := sql.NewRows(source.wanted, 0), batchRows(source.wanted)
	err = source.readDecoded(ctx, in.tables[0], in.span, func(r run) error {
		rows.Append(r.block.rows, r.lo, min(r.hi, r.lo+limit-rows.Len()))
		if rows.Len() == limit {
			return errStop
		}
		return nil
	})
	if errors.Is(err, errStop) {
		return rows, true, nil
	}
	return rows, false, err
}

// openTrashed is state.read for a table in the trash. The caller closes the view.
func (s *View) openTrashed(name string, dropped int64, span Range) (*querySnapshot, error) {
	s.store.Lock()
	defer s.store.Unlock()
	t := s.catalog.findTrashed(name, dropped)
	if t == nil || t.Table == nil {
		return nil, ErrNotInTrash
	}
	if of := t.Table.Stable; of != nil && s.catalog.stable(of.Name) != of {
		return nil, ErrStableInTrash
	}
	r := &querySnapshot{tables: []*Table{t.Table}, schema: t.Table.Schema(), span: s.cfg.visibleRange(s.position(), span)}
	r.columns = r.schema.liveColumns()
	r.view = s.store.View(seriesOf(s.store.Records(), r.tables), store.Span(r.span))
	return r, nil
}

// DropTime returns when the DROP was run, on whichever cluster. It is meaningless for a local drop.
func (t *Trashed) DropTime() time.Time { return t.shared.Time() }

// HidesNewerRows reports whether t has rows that were written more than margin after its DROP.
// That happens if the DROP came from another cluster and arrived late. It reads block indexes only.
func (v *Vnode) HidesNewerRows(t *Trashed, margin time.Duration) (bool, error) {
	st, err := v.enter()
	if err != nil {
		return false, err
	}
	defer st.leave()
	if t.shared == 0 {
		return false, nil
	}
	limit := t.shared + hlc.Timestamp(margin)
	view, series := st.viewWrittenAfter(t, limit)
	defer view.Close()
	view.SkipDamage()
	r := view.Reader()
	defer r.Close()
	for _, of := range series {
		r.Begin(of, store.Always)
		for b, err := r.Next(); b != nil || err != nil; b, err = r.Next() {
			if err != nil || b.HLCTime > limit {
				return err == nil, err
			}
		}
	}
	return false, nil
}

// viewWrittenAfter opens the series of t that may have an HLC timestamp above limit. The caller
// closes the view.
func (s *View) viewWrittenAfter(t *Trashed, limit hlc.Timestamp) (*store.View, []store.Series) {
	s.store.Lock()
	defer s.store.Unlock()
	tables := []*Table{t.Table}
	if t.Stable != nil {
		tables = s.catalog.storedChildren(t.Stable)
	}
	series := seriesOf(s.store.Records(), slices.DeleteFunc(tables, func(t *Table) bool { return t.written != 0 && t.written <= limit }))
	return s.store.View(series, store.Always), series
}

// Trashed lists the trash in the order of the drops.
func (v *Vnode) Trashed() []*Trashed { return v.current.Load().catalog.Trashed() }
