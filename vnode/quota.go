package vnode

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// The catalog stays in memory, so a host limits its size. This file estimates that size, and
// reserves the growth of a statement before the statement is proposed.
//
// A Vnode holds no quota state. The host owns the limit and the reservations of all its vgroups
// (catalogQuota in package node), and a Vnode reaches them through Config.ReserveCatalog. The
// goroutine that proposes a statement releases its reservation when the proposal returns. By
// then CatalogBytes includes the growth of a statement that succeeded.
//
// Apply never checks the limit: replicas with different limits must stay identical, and a
// replica over its limit must still replay its log.

// Estimates of heap bytes. TestCatalogBytesMatchHeap compares them with the real heap.
const (
	recordOverhead  = 80  // a record in the store's tree, without key and value
	tableOverhead   = 720 // a table with its record, its map entries and its entry in the head
	schemaOverhead  = 400
	columnOverhead  = 150
	renameOverhead  = 110 // an entry of naming.later
	retiredOverhead = 180
	tagOverhead     = 88 // one slot of a child table, with its version
	tombstoneBytes  = 90 // a range tombstone, and its shared copy
)

// textBytes is the cost of a string of n bytes. The catalog and the record each hold a copy, and
// the allocator rounds both up by at most a fifth.
func textBytes(n int) int64 { return int64(n) * 12 / 5 }

// tableBytes is the cost of a table or super table, without its tag values or schema.
func tableBytes(name string) int64 { return tableOverhead + textBytes(len(name)) }

func tagBytes(slots int, values []sql.Value) int64 {
	bytes := int64(slots) * tagOverhead
	for i := range values {
		bytes += textBytes(len(values[i].Text))
	}
	return bytes
}

func columnMemory(name string) int64 { return columnOverhead + textBytes(len(name)) }

func (s *Schema) bytes() int64 {
	bytes := schemaOverhead + columnMemory(s.Time.Name) + int64(len(s.naming.later))*renameOverhead
	for i := range s.Columns {
		bytes += columnMemory(s.Columns[i].Name)
	}
	for i := range s.tags {
		bytes += columnMemory(s.tags[i].Name)
	}
	for _, r := range s.naming.retired {
		bytes += retiredOverhead + textBytes(len(r.Name)+len(r.to))
	}
	return bytes
}

// DefinitionBytes returns by how much a new plain table or super table grows the catalog of
// one replica. columns starts with the timestamp.
func DefinitionBytes(name string, columns, tags []sql.Column) int64 {
	bytes := tableBytes(name) + schemaOverhead
	for _, c := range slices.Concat(columns, tags) {
		bytes += columnMemory(c.Name)
	}
	return bytes
}

// AlterationBytes returns by how much an alteration grows the catalog of one replica. It is
// zero for DROP and MODIFY, which are allowed at the limit.
func AlterationBytes(x sql.Alteration) int64 {
	switch x.Action {
	case sql.AlterAdd:
		return columnMemory(x.Column.Name) + renameOverhead
	case sql.AlterRename:
		return retiredOverhead + renameOverhead + textBytes(len(x.Column.Name)+2*len(x.NewName))
	}
	return 0
}

// recordMemory implements store.Config.RecordMemory. Every change of the catalog also changes a
// record, so the sum over all records covers every way in which the catalog can grow.
func recordMemory(key, value []byte) int64 {
	switch key[0] {
	case keyApplied, keyDedup, keyExecuted, keyPinNote, keyPipeState, keyStreamCheckpoint, keySplit, keyUnstored:
		return 0 // these have bounds of their own
	case keyObject:
		if o, err := parseObject(value); err == nil && o.schema != nil {
			return tableBytes(o.name) + o.schema.bytes()
		} else if err == nil {
			return tableBytes(o.name) + tagBytes(len(o.values.values), o.values.values)
		}
	}
	return recordOverhead + int64(len(key)+len(value))*6/5
}

// CatalogBytes estimates the memory of this replica's tables and super tables, including the
// trash, range tombstones and the records of shared drops.
func (v *Vnode) CatalogBytes() int64 { return v.current.Load().store.RecordMemory() }

// ReserveCatalog calls Config.ReserveCatalog if bytes is positive. release is never nil. allGroups
// reserves bytes in every vgroup of the database, because each has a copy of a super table.
func (v *Vnode) ReserveCatalog(bytes int64, allGroups bool) (release func(), err error) {
	if bytes > 0 && v.cfg.ReserveCatalog != nil {
		if release, err = v.cfg.ReserveCatalog(bytes, allGroups); err == nil {
			return release, nil
		}
	}
	return func() {}, err
}

// growth returns by how much a prepared op grows the catalog. It is zero for statements about
// super tables: all vgroups must apply those, so the host that accepts one reserves for it.
func (v *Vnode) growth(op Op) int64 {
	switch op := op.(type) {
	case Insert:
		return v.insertGrowth(op.Tables)
	case CreateTable: // also if the table exists: a DROP may precede it in the log
		return DefinitionBytes(op.Name, op.Columns, nil)
	case CreateChild:
		return v.childBytes(op.Name, &op.Using)
	case SetTags:
		return v.tagGrowth(op)
	case Alter:
		if !op.Stable {
			return AlterationBytes(op.Alteration)
		}
	}
	return 0
}

func (v *Vnode) childBytes(name string, u *Using) int64 {
	slots := len(u.Tags)
	if s := v.Stable(u.Stable); s != nil {
		slots = s.Schema().slots()
	}
	return tableBytes(name) + tagBytes(slots, u.Tags)
}

func (v *Vnode) insertGrowth(tables []TableRows) (bytes int64) {
	counted := map[string]bool{}
	for i := range tables {
		if t := &tables[i]; t.Using != nil && v.Table(t.Table) == nil && !counted[t.Table] {
			counted[t.Table] = true
			bytes += v.childBytes(t.Table, t.Using)
		}
	}
	return bytes
}

// tagGrowth does not offset a longer tag with a shorter one, because a concurrent statement
// could claim the same saving.
func (v *Vnode) tagGrowth(op SetTags) int64 {
	t := v.Table(op.Table)
	if t == nil || t.Stable == nil {
		return 0
	}
	s := t.Schema()
	bytes := tagBytes(s.slots()-len(t.tagValues().values), nil)
	for i, name := range op.Names {
		if at := indexOf(s.tags, name); at >= 0 {
			bytes += textBytes(max(0, len(op.Tags[i].Text)-len(s.Tag(t, at).Text)))
		}
	}
	return bytes
}

// resultAtCatalogLimit answers a statement whose reservation was refused. A duplicate gets its original
// result, and a CREATE of an existing table gets the answer that Apply would give.
func (v *Vnode) resultAtCatalogLimit(ctx context.Context, s Statement, refusal error) (outcome, error) {
	if out, err := v.dedupResult(ctx, s.ID, refusal); !errors.Is(err, ErrCatalogFull) {
		return out, err
	}
	var name string
	var ifNotExists bool
	switch op := s.Op.(type) {
	case CreateTable:
		name, ifNotExists = op.Name, op.IfNotExists
	case CreateChild:
		name, ifNotExists = op.Name, op.IfNotExists
	}
	switch {
	case v.Table(name) == nil:
		return outcome{}, refusal
	case ifNotExists:
		return outcome{result: Result{Existed: true}}, nil
	}
	return outcome{}, ErrTableExists
}

// freeTombstones is how many range tombstones a table may get regardless of the limit, so that
// DELETE can still free a full disk.
const freeTombstones = 4

// CheckDelete returns an ErrCatalogFull if the catalog is at its limit and op would add a range
// tombstone to a table that already has freeTombstones. op must be a result of SelectTables, which
// fixes the set of tables that it affects. CheckDelete reserves nothing.
func (v *Vnode) CheckDelete(op Delete) error {
	s, err := v.enter()
	if err != nil {
		return err
	}
	defer s.leave()
	tables, _ := op.targets(s.catalog)
	release, refusal := v.ReserveCatalog(int64(len(tables))*tombstoneBytes, false)
	if release(); refusal == nil {
		return nil
	}
	view, newest := s.view(), rangeTombstone{Range: op.Range, upTo: version{hlcTime: v.Newest() + 1}}
	defer view.Close()
	for _, t := range tables {
		// The first series of a table has all of its tombstones.
		if old := rangeTombstonesOf(view.Records, store.Series(t.id)); len(old) >= freeTombstones && len(old.with(newest)) > len(old) {
			return fmt.Errorf("%w; or delete one range that covers the earlier ones, because a table already has %d separate deleted ranges", refusal, len(old))
		}
	}
	return nil
}

// growth returns by how much the catalog grows when the plan merges in, the state of a table
// that a pipe has delivered, into the local table. stable is nil for a plain table.
func (p tablePlan) growth(in *tableState, stable *Stable) (bytes int64) {
	switch {
	case p.step == stepNone: // the local table is up to date
	case p.step == stepMerge:
		if bytes = int64(len(p.tombstones)) * tombstoneBytes; p.next != nil {
			bytes += max(0, p.next.bytes()-p.own.Schema().bytes())
		}
		if p.tags != nil {
			old := p.own.tagValues().values
			bytes += max(0, tagStateBytes(p.own.Schema().slots(), p.tags)-tagBytes(len(old), old))
		}
	case in.def.schema == nil && p.own == nil: // only the record of a drop
		bytes = recordOverhead + textBytes(len(in.name)+len(in.def.name))
	case in.def.schema == nil: // the drop of a table that is already counted
	case stable == nil:
		bytes = tableBytes(in.name) + in.def.schema.bytes() + int64(len(in.tombstones))*tombstoneBytes
	default:
		bytes = tableBytes(in.name) + tagStateBytes(stable.Schema().slots(), in.tags) + int64(len(in.tombstones))*tombstoneBytes
	}
	return bytes
}

func tagStateBytes(slots int, tags []tagState) int64 {
	bytes := tagBytes(slots, nil)
	for i := range tags {
		bytes += textBytes(len(tags[i].Text))
	}
	return bytes
}

// growth returns by how much the catalog of each vgroup grows when the plan merges in, the
// definition of a super table that a pipe has delivered, into the local one.
func (p stablePlan) growth(in *definition) int64 {
	switch {
	case p.step == stepMerge:
		return p.next.bytes() - p.own.Schema().bytes()
	case in.schema != nil:
		return tableBytes(in.name) + in.schema.bytes()
	case p.own == nil: // only the record of a drop
		return recordOverhead + textBytes(len(in.name))
	}
	return 0
}

// DeleteOrphans frees the memory of the children of purged super tables, if this replica leads.
// Each log entry deletes orphansPerEntry of them. An idle or full vgroup gets no entries, so
// DeleteOrphans proposes empty ones until no orphan is left or ctx ends.
func (v *Vnode) DeleteOrphans(ctx context.Context) error {
	for v.LeaderTerm() != 0 && v.Sealed() == 0 && v.current.Load().hasOrphans() {
		if _, err := v.Propose(ctx, opNewSeries, nil); err != nil { // without tables it has no effect
			return err
		}
	}
	return nil
}

func (s *View) hasOrphans() bool {
	s.store.Lock()
	defer s.store.Unlock()
	return s.catalog.hasOrphans()
}
