package apply

import (
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file maintains the drop records, which keep a pipe from bringing a dropped table back.
// A catalog.DropRecord has these parts:
//
//	Identity         the key: the name, and the kind of table or its super table
//	TableTombstone   when the dropped table got its name (TableSince), and DroppedAt
//	Retired          the DROPs and RENAMEs of its columns and tags
//	Index            the log entry that last wrote the record
//
// Delivered rows carry their table's incarnation: the time at which it got its name.
//
//	time   statement   effect
//	10     CREATE t    t has incarnation 10
//	20     DROP t      the record {TableSince: 10, DroppedAt: 20} discards rows of incarnation 10
//	30     UNDROP t    t has incarnation 30, which the record does not cover; so would a new t
//
// Only shared drops are recorded: those that pipes replicate. All earlier drops stop being shared when
// the database gets its first outgoing pipe or loses its last (PipeState.shares). A record outlives
// that and PURGE, and updates only merge into it. The methods of applier run in Apply, under the
// store's lock.

// recordRetirements saves the retirements of a dropped table, which are the DROPs and RENAMEs of its
// columns, in its drop record. withRetirements needs them if the table returns after a PURGE.
func (a *applier) recordRetirements(ident catalog.Identity, schema *catalog.Schema, incarnation catalog.Incarnation) {
	var retired []byte
	for _, r := range schema.Naming.Retired {
		retired = r.Append(incarnation.Append(retired))
	}
	if retired != nil {
		a.mergeDropRecord(catalog.DropRecord{Identity: ident, Retired: string(retired)})
	}
}

// withRetirements applies the saved DROPs and RENAMEs of columns to a delivered schema. For example,
// this cluster drops column c, and then drops and purges the table. Another cluster, which still has
// c, undrops the table. It must return here without c. If nothing was saved, or the merge conflicts,
// the schema is returned unchanged.
func (a *applier) withRetirements(ident catalog.Identity, schema *catalog.Schema, undrop catalog.Incarnation) *catalog.Schema {
	saved := *schema
	saved.Naming.Retired = nil
	for _, x := range catalog.ParseRetired(a.state.dropRecordLocked(ident).Retired) {
		if undrop.Revives(x.Table) {
			saved.Naming.Retired = append(saved.Naming.Retired, x.Retirement)
		}
	}
	if len(saved.Naming.Retired) > 0 {
		if merged, _ := schema.Merge(ident.Name, &saved); merged.Next != nil {
			a.forceResync() // the other clusters need these retirements
			return merged.Next
		}
	}
	return schema
}

// SharedDrops returns the records of drops that are still shared, whose keys start with prefix, and
// for which wanted returns true.
func (p *PipeState) SharedDrops(records store.Records, prefix []byte, wanted func(catalog.DropRecord) bool) (list []catalog.DropRecord) {
	_ = catalog.WalkDrops(records, prefix, prefix, func(r catalog.DropRecord) error { // Load has checked all records
		if p.shares(r.Index) && wanted(r) {
			list = append(list, r)
		}
		return nil
	})
	return list
}

// mergeDrop adds a drop to the record of the table or super table that ident names.
func (a *applier) mergeDrop(ident catalog.Identity, drop catalog.TableTombstone) {
	a.mergeDropRecord(catalog.DropRecord{Identity: ident, TableTombstone: drop})
}

// mergeDropRecord merges r into the stored record of its identity, and marks that as written by the
// current entry.
func (a *applier) mergeDropRecord(r catalog.DropRecord) {
	a.state.editor.InvalidateCaches() // a delta.TableCache holds a copy of the record
	r.Index = a.index()
	a.state.store.Set(r.Key(), a.state.dropRecordLocked(r.Identity).Merge(r).Value())
}

// visibleSince returns when a table last got its name. UNDROP STABLE gives all children their
// names again, without changing their records.
func (a *applier) visibleSince(t *catalog.Table) hlc.Timestamp {
	since := a.state.tableTombstoneLocked(t.Identity()).WithUndrop(t.Incarnation).Since
	if t.Stable != nil && t.Stable.Schema().Incarnation.Undropped {
		return max(since, t.Stable.Schema().Incarnation.Since)
	}
	return since
}

// recordDrop records that the current statement drops a table or super table that got its
// name at since. It returns the time of the drop, or zero if the drop is local.
func (a *applier) recordDrop(ident catalog.Identity, since hlc.Timestamp) hlc.Timestamp {
	now := a.now()
	if !now.Piped {
		return 0
	}
	// Even if the clock is behind, the drop must follow the creation and every recorded DROP or UNDROP.
	drop := catalog.TableTombstone{TableSince: since, DroppedAt: max(now.HLCTime, since+1, a.state.tableTombstoneLocked(ident).Newest()+1)}
	a.mergeDrop(ident, drop)
	return drop.DroppedAt
}

// newIncarnation returns the incarnation for a table that the current statement creates.
// stable is its super table, or nil.
//
// An incarnation's generation is the time of the last recorded drop of its name, or zero. A child gets
// at least its super table's generation, so a drop in an earlier super table of that name does not
// cover it.
func (a *applier) newIncarnation(ident catalog.Identity, stable *catalog.Stable) catalog.Incarnation {
	// The last drop counts even if it is no longer shared: generations do not repeat.
	lastDrop := catalog.DropRecordOf(a.state.store.Records(), ident).TableTombstone
	if stable != nil {
		lastDrop.DroppedAt = max(lastDrop.DroppedAt, stable.Schema().Incarnation.Generation)
	}
	return lastDrop.Next(a.now().HLCTime)
}
