package vnode

import (
	"context"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// The catalog (tables, schemas and tombstones) stays in memory, so a host limits its size.
// This file reserves the growth of a statement before the statement is proposed, using the
// estimates in catalog/memory.go. It also limits the tombstones of DELETE (CheckDelete), and frees
// the children of purged super tables (DeleteOrphans).
//
// A Vnode holds no quota state. The host owns the limit and the reservations of all its vgroups
// (catalogQuota in package node), and a Vnode reaches them through Config.ReserveCatalog. The
// goroutine that proposes a statement releases its reservation when the proposal returns. By
// then CatalogBytes includes the growth of a statement that succeeded.
//
// Apply never checks the limit: replicas with different limits must stay identical, and a
// replica over its limit must still replay its log.

// CatalogBytes estimates the memory of this replica's tables and super tables, including the
// trash, range tombstones and the records of replicated DROPs.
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

// catalogGrowth returns by how much a prepared cmd grows the catalog. It is zero for statements about
// super tables: all vgroups must apply those, so the host that accepts one reserves for it.
func (v *Vnode) catalogGrowth(cmd op.Op) int64 {
	switch cmd := cmd.(type) {
	case op.Insert:
		return v.insertGrowth(cmd.Tables)
	case op.CreateTable: // also if the table exists: a DROP may precede it in the log
		return catalog.DefinitionBytes(cmd.Name, cmd.Columns, nil)
	case op.CreateChild:
		return v.childBytes(cmd.Name, &cmd.Using)
	case op.SetTags:
		return v.tagGrowth(cmd)
	case op.Alter:
		if !cmd.Stable {
			return catalog.AlterationBytes(cmd.Alteration)
		}
	}
	return 0
}

func (v *Vnode) childBytes(name string, u *op.Using) int64 {
	slots := len(u.Tags)
	if s := v.Stable(u.Stable); s != nil {
		slots = s.Schema().Slots()
	}
	return catalog.TableBytes(name) + catalog.TagBytes(slots, u.Tags)
}

// insertGrowth returns the catalog memory of the child tables that an insert creates.
func (v *Vnode) insertGrowth(tables []op.TableRows) (bytes int64) {
	counted, finder := map[string]bool{}, v.Finder()
	for i := range tables {
		if t := &tables[i]; t.Using != nil && finder.Table(t.Table, t.Handle) == nil && !counted[t.Table] {
			counted[t.Table] = true
			bytes += v.childBytes(t.Table, t.Using)
		}
	}
	return bytes
}

// tagGrowth returns the bytes that cmd adds to the tags of a table. It does not offset a longer tag
// with a shorter one, because a concurrent statement could claim the same saving.
func (v *Vnode) tagGrowth(cmd op.SetTags) int64 {
	t := v.Table(cmd.Table)
	if t == nil || t.Stable == nil {
		return 0
	}
	s := t.Schema()
	bytes := catalog.TagBytes(s.Slots()-len(t.TagValues().Values), nil)
	for i, name := range cmd.Names {
		if at := catalog.IndexOf(s.Tags(), name); at >= 0 {
			bytes += catalog.TextBytes(max(0, len(cmd.Tags[i].Text)-len(s.Tag(t, at).Text)))
		}
	}
	return bytes
}

// resultAtCatalogLimit answers a statement whose reservation was refused. A duplicate gets its original
// result, and a CREATE of an existing table gets the answer that Apply would give.
func (v *Vnode) resultAtCatalogLimit(ctx context.Context, s op.Statement, refusal error) (apply.Outcome, error) {
	if out, err := v.duplicateOrRefusal(ctx, s.ID, refusal); !errors.Is(err, fault.ErrCatalogFull) {
		return out, err
	}
	var name string
	var ifNotExists bool
	switch cmd := s.Op.(type) {
	case op.CreateTable:
		name, ifNotExists = cmd.Name, cmd.IfNotExists
	case op.CreateChild:
		name, ifNotExists = cmd.Name, cmd.IfNotExists
	}
	switch {
	case v.Table(name) == nil:
		return apply.Outcome{}, refusal
	case ifNotExists:
		return apply.Outcome{Result: op.Result{Existed: true}}, nil
	}
	return apply.Outcome{}, fault.ErrTableExists
}

// exemptTombstones is how many range tombstones a table may get regardless of the limit, so that
// DELETE can still free a full disk.
const exemptTombstones = 4

// CheckDelete returns a fault.ErrCatalogFull if the catalog is at its limit and cmd would add a range
// tombstone to a table that already has exemptTombstones. cmd must be a result of SelectTables, which
// fixes the set of tables that it affects. CheckDelete reserves nothing.
func (v *Vnode) CheckDelete(cmd op.Delete) error {
	s, err := v.acquireState()
	if err != nil {
		return err
	}
	defer s.release()
	tables, _ := cmd.Targets(s.Catalog())
	release, refusal := v.ReserveCatalog(int64(len(tables))*catalog.TombstoneBytes, false)
	release()
	if refusal == nil {
		return nil
	}
	view, newest := s.OpenAll(), catalog.RangeTombstone{Range: cmd.Range, UpTo: block.Version{HLCTime: v.AppliedHLCTime() + 1}}
	defer view.Close()
	for _, t := range tables {
		// The first series of a table has all of its tombstones.
		old := catalog.RangeTombstonesOf(view.Records, store.Series(t.ID))
		if len(old) >= exemptTombstones && len(old.With(newest)) > len(old) {
			return fmt.Errorf("%w; or delete one range that covers the earlier ones, "+
				"because a table already has %d separate deleted ranges", refusal, len(old))
		}
	}
	return nil
}

// DeleteOrphans frees the memory of the children of purged super tables, if this replica leads.
// Each log entry deletes apply.OrphansPerEntry of them. An idle or full vgroup gets no entries, so
// DeleteOrphans proposes empty ones until no orphan is left or ctx ends.
func (v *Vnode) DeleteOrphans(ctx context.Context) error {
	for v.LeaderTerm() != 0 && v.Sealed() == 0 && v.current.Load().HasOrphans() {
		if err := v.CommitNoOp(ctx); err != nil {
			return err
		}
	}
	return nil
}
