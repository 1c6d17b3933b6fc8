package vnode

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

// A split resumes by comparing the old vgroup with each successor. Tables are compared by
// fingerprint, and ranges of rows by row checksum (see summer).

// item is a snapshot of the definition of a table or super table, live or in the trash. Any
// change other than to its rows produces a different item, which is shipped again.
type item struct {
	table       *Table  // nil for a super table
	stable      *Stable // nil for a plain table
	schema      *Schema
	tags        *tagValues
	drop, under *Trashed // the drops of table and of stable
}

// items lists the catalog in no particular order. The caller holds the store's lock.
func (c *catalog) items() []item {
	stables := c.stablesByID()
	c.mu.RLock()
	defer c.mu.RUnlock()
	list := make([]item, 0, len(stables)+len(c.byID)+len(c.trash))
	for of, s := range stables {
		list = append(list, item{stable: s, schema: s.Schema(), under: c.trash[of]})
	}
	for t := range c.storedLocked {
		list = append(list, item{t, t.Stable, t.Schema(), t.tags.Load(), c.trash[t.id], c.trash[t.under()]})
	}
	return list
}

func (it item) id() objectID {
	if it.table == nil {
		return it.stable.id
	}
	return it.table.id
}

// parent returns the item of a child's super table.
func (it item) parent() item { return item{stable: it.stable, schema: it.schema, under: it.under} }

// trashed is the item's own drop, or nil.
func (it item) trashed() *Trashed {
	if it.table == nil {
		return it.under
	}
	return it.drop
}

// sortItems orders items by age, and those in the trash by their drops.
func sortItems(list []item) {
	place := func(it item) objectID {
		if t := it.trashed(); t != nil {
			return t.place
		}
		return it.id()
	}
	slices.SortFunc(list, func(a, b item) int { return cmp.Compare(place(a), place(b)) })
}

// record encodes the item without log positions, which differ between vgroups. A child table
// refers to its super table by the ID parent.
func (it item) record(parent objectID) []byte {
	schema := *it.schema
	schema.changed = 0
	t := Trashed{place: 1}
	if it.table == nil {
		t.Stable = &Stable{Name: it.stable.Name, Created: it.stable.Created, serial: it.stable.serial}
		t.Stable.schema.Store(&schema)
	} else {
		t.Table = &Table{Name: it.table.Name, Created: it.table.Created, history: it.table.history}
		if t.Table.schema.Store(&schema); it.stable != nil {
			t.Table.Stable = &Stable{id: parent}
			t.Table.tags.Store(&tagValues{values: it.tags.values, versions: it.tags.versions})
		}
	}
	switch drop := it.trashed(); {
	case drop != nil:
		t.Grace, t.shared = drop.Grace, drop.shared
		return t.record()
	case t.Table != nil:
		return appendTable(nil, t.Table)
	}
	return appendStable(nil, t.Stable)
}

// fingerprint is the first 16 bytes of a SHA-256 hash.
type fingerprint [16]byte

// fingerprint is the same for an item and for its copy in a successor. Tables with the same
// name differ in their creation stamp.
func (it item) fingerprint() fingerprint {
	record := it.record(0)
	if it.table != nil && it.stable != nil {
		record = append(record, it.parent().record(0)...)
	}
	sum := sha256.Sum256(record)
	return fingerprint(sum[:])
}

// frozen returns the item's table for a reader, with the schema of the snapshot.
func (it item) frozen() *Table { return tableAs{it.table, it.schema}.frozen() }

// Adopt handles a request from a Shipper on the successor's leader. It is idempotent.
func (v *Vnode) Adopt(ctx context.Context, request []byte) ([]byte, error) {
	d := newDecoder(request)
	kind := opKind(d.byte())
	switch kind {
	case askObjects, askRows:
		return v.answer(ctx, kind, &d)
	case opAdoptTables, opAdoptRows, opAdoptErasures, opAdoptDrops:
	default:
		return nil, corruptf("unknown request of a split")
	}
	if err := v.batcher.notLeader(); err != nil { // the validator needs the leader's catalog
		return nil, err
	}
	out, err := v.propose(ctx, kind, d.rest())
	return binary.AppendUvarint(nil, uint64(out.place)), err
}

func (v *Vnode) answer(ctx context.Context, question opKind, d *decoder) ([]byte, error) {
	if err := v.ReadOn(ctx); err != nil {
		return nil, err
	}
	s, err := v.enter()
	if err != nil {
		return nil, err
	}
	defer s.leave()
	if question == askObjects {
		return s.listItems(objectID(d.uvarint())), d.end()
	}
	return s.compareRows(ctx, d)
}

// listedItems limits one response to askObjects to about 1.5 MB.
const listedItems = 1 << 16

// listItems returns the IDs and fingerprints of the items whose ID is greater than after.
func (s *state) listItems(after objectID) (answer []byte) {
	s.store.Lock()
	list := s.catalog.items()
	s.store.Unlock()
	list = slices.DeleteFunc(list, func(it item) bool { return it.id() <= after })
	slices.SortFunc(list, func(a, b item) int { return cmp.Compare(a.id(), b.id()) })
	for _, it := range list[:min(len(list), listedItems)] {
		sum := it.fingerprint()
		answer = append(binary.AppendUvarint(answer, uint64(it.id())), sum[:]...)
	}
	return answer
}

// compareRows returns one byte for each range in the request: 1 if this replica has the same
// row checksum for it.
func (s *state) compareRows(ctx context.Context, d *decoder) (answer []byte, err error) {
	view := s.view()
	defer view.Close()
	e := &Export{r: newReader(view)}
	defer e.close()
	for len(d.rest()) > 0 {
		t, span, want := s.catalog.stored(objectID(d.uvarint())), Range{From: d.varint(), To: d.varint()}, rowSum{d.uvarint(), d.uint64()}
		if d.err() != nil || t == nil {
			return nil, cmp.Or(d.err(), ErrNoTable)
		}
		got, err := e.checksum(ctx, t, span)
		if err != nil {
			return nil, err
		}
		answer = appendBool(answer, got == want)
	}
	return answer, nil
}
