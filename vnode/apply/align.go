package apply

import (
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file makes the super tables of a database equal in all its vgroups again. After tnode recover,
// some vgroups may have lost the last statements about a super table. node/query repairs that:
//
//  1. It collects SuperTableRecords from each vgroup.
//  2. PlanAlignment, a pure function, picks the newest record of each super table.
//  3. It proposes each picked record to every vgroup, where alignStable runs under the store's lock.
//
// The mnode numbers all statements about super tables. A super table's Serial is the number of its
// CREATE, and its Revision that of its last change. For example, statement 7 creates s and 9 adds a
// column. A vgroup that has lost 9 reports serial 7 at revision 7, and adopts revision 9.
//
// All vgroups apply these statements in one order, so column IDs and tag slots agree, and no row needs
// rewriting. A statement that leaves no record, such as PURGE, is undone if any vgroup has lost it.

// An encodedRecord is one of two records:
//
//   - the definition of a super table, live or in the trash (catalog.Object);
//   - a drop record, which says when a super table's name was last dropped (catalog.DropRecord).
//     Only a shared DROP, one that pipes replicate between clusters, leaves such a record.
type encodedRecord = []byte

// SuperTableRecords returns the definitions and drop records of all super tables of this vgroup.
func (v *LiveView) SuperTableRecords() (records []encodedRecord) {
	v.store.Lock()
	defer v.store.Unlock()
	isStable := func(drop catalog.DropRecord) bool { return drop.Stable }
	for _, drop := range v.pipes.SharedDrops(v.store.Records(), catalog.AllDrops, isStable) {
		records = append(records, append(drop.Key(), drop.Value()...))
	}
	for _, it := range v.catalog.StableItems() {
		records = append(records, it.Record(0))
	}
	return records
}

// parseSuperTableRecord decodes one of SuperTableRecords. It returns a drop record or a super table;
// the other result is zero.
func parseSuperTableRecord(src encodedRecord) (drop catalog.DropRecord, o catalog.Object, err error) {
	if d := unpack.Checked(src); len(src) > 0 && src[0] == catalog.KeyTableTombstone {
		drop = catalog.DecodeDropRecord(&d)
		return drop, o, d.End()
	}
	if o, err = catalog.ParseObject(src); err == nil && o.Kind != catalog.ObjectStable {
		err = unpack.Corruptf("record of %s is not a super table record", o.Name)
	}
	return drop, o, err
}

// PlanAlignment returns the records that every vgroup of a database must adopt, in order. groups has
// the result of SuperTableRecords for each vgroup. Records that all vgroups have are left out.
//
// If the plan moves a super table to the trash, grace gives the time of that drop and how long UNDROP
// stays possible. A vgroup that lacks a super table gets an empty one, even if that is in the trash, so
// that UNDROP and PURGE succeed everywhere.
func PlanAlignment(groups [][]encodedRecord, grace catalog.Grace) ([]encodedRecord, error) {
	merged := mergedRecords{
		vgroups:             len(groups),
		newestBySerial:      map[uint64]*catalog.Object{},
		revisionByName:      map[string]uint64{},
		dropByName:          map[string]catalog.DropRecord{},
		vgroupsWithDrop:     map[catalog.DropRecord]int{},
		vgroupsWithRevision: map[stableRevision]int{},
	}
	for _, record := range slices.Concat(groups...) {
		if err := merged.add(record); err != nil {
			return nil, err
		}
	}
	merged.applyMissedDrops(grace)
	trashed, live := merged.stablesToSend()
	return slices.Concat(merged.dropsToSend(), trashed, live), nil // live ones last, when their names are free
}

// mergedRecords holds the newest records that any vgroup has, and counts the vgroups that have each.
type mergedRecords struct {
	vgroups        int
	newestBySerial map[uint64]*catalog.Object
	revisionByName map[string]uint64 // the largest among the super tables of that name
	dropByName     map[string]catalog.DropRecord

	vgroupsWithDrop     map[catalog.DropRecord]int
	vgroupsWithRevision map[stableRevision]int
}

type stableRevision struct{ serial, revision uint64 }

// add merges one record of one vgroup.
func (m *mergedRecords) add(record encodedRecord) error {
	drop, stable, err := parseSuperTableRecord(record)
	if err != nil {
		return err
	}
	if stable.Name == "" { // a drop record
		drop.Index = 0 // the index differs among vgroups
		m.dropByName[drop.Name] = m.dropByName[drop.Name].Merge(drop)
		m.vgroupsWithDrop[drop]++
		return nil
	}
	revision := stable.Schema.Revision
	if old := m.newestBySerial[stable.Serial]; old == nil || revision > old.Schema.Revision {
		m.newestBySerial[stable.Serial] = &stable
	}
	m.revisionByName[stable.Name] = max(m.revisionByName[stable.Name], revision)
	m.vgroupsWithRevision[stableRevision{stable.Serial, revision}]++
	return nil
}

// applyMissedDrops moves a live super table to the trash if other records show that it was dropped.
func (m *mergedRecords) applyMissedDrops(grace catalog.Grace) {
	for i, serial := range slices.Sorted(maps.Keys(m.newestBySerial)) {
		stable := m.newestBySerial[serial]
		lastDrop := m.dropByName[stable.Name]
		nameReused := stable.Schema.Revision < m.revisionByName[stable.Name]
		dropRecorded := lastDrop.Covers(stable.Schema.Incarnation)
		if stable.Trashed == nil && (nameReused || dropRecorded) {
			trashID := grace.Dropped + 1 + int64(i) // tables of the same name need distinct ids
			stable.Trashed = &catalog.Trashed{Grace: catalog.Grace{Dropped: trashID, Until: grace.Until}}
			if dropRecorded {
				stable.Trashed.SharedAt = lastDrop.DroppedAt
			}
			stable.Schema.Revision++
		}
	}
}

// dropsToSend returns the drop records that some vgroup lacks.
func (m *mergedRecords) dropsToSend() (records []encodedRecord) {
	for _, name := range slices.Sorted(maps.Keys(m.dropByName)) {
		if drop := m.dropByName[name]; m.vgroupsWithDrop[drop] < m.vgroups {
			records = append(records, append(drop.Key(), drop.Value()...))
		}
	}
	return records
}

// stablesToSend returns the super tables whose newest revision some vgroup lacks.
func (m *mergedRecords) stablesToSend() (trashed, live []encodedRecord) {
	for _, serial := range slices.Sorted(maps.Keys(m.newestBySerial)) {
		stable := m.newestBySerial[serial]
		if m.vgroupsWithRevision[stableRevision{serial, stable.Schema.Revision}] == m.vgroups {
			continue
		}
		item := catalog.Item{Stable: catalog.NewStable(0, stable), Schema: stable.Schema, StableDrop: stable.Trashed}
		if stable.Trashed == nil {
			live = append(live, item.Record(0))
		} else {
			trashed = append(trashed, item.Record(0))
		}
	}
	return trashed, live
}

// alignStable adopts one record of PlanAlignment, unless this vgroup already has that revision or a
// later one.
func (a *applier) alignStable(cmd op.AlignStable) Outcome {
	// Mark the Number as executed, and update PipeState.HasOutgoing. The work is done outside runOnce,
	// because all records of an alignment have the same Number.
	a.runOnce(cmd.Numbered, func() Outcome { return Outcome{} })

	// A record is obsolete once a later statement has run.
	if len(cmd.State) == 0 || slices.ContainsFunc(a.state.executed, func(x executed) bool { return x.Number > cmd.Number }) {
		return Outcome{}
	}

	drop, planned, err := parseSuperTableRecord(cmd.State)
	if err != nil {
		return Outcome{Fault: fault.BadStatement}
	}
	a.forceResync()
	if planned.Name == "" { // a drop record
		a.mergeDropRecord(drop)
		return Outcome{}
	}

	var local *catalog.Stable
	for _, s := range a.state.catalog.StablesByID() {
		if s.Serial == planned.Serial {
			local = s
		}
	}
	if local != nil && local.Schema().Revision >= planned.Schema.Revision {
		return Outcome{}
	}

	if s := a.stable(planned.Name); planned.Trashed == nil && s != nil && s != local {
		return Outcome{Fault: fault.NameTaken} // not expected: the plan moves that one to the trash first
	}
	if t := a.table(planned.Name); planned.Trashed == nil && t != nil {
		a.trashTable(t, cmd.Grace, 0)
	}
	a.adoptStable(local, &planned)
	return Outcome{}
}

// adoptStable gives a super table the schema of planned, and moves it to or from the trash. If local is
// nil it creates one.
func (a *applier) adoptStable(local *catalog.Stable, planned *catalog.Object) {
	if local == nil {
		a.adopt(a.pos, planned, nil)
		return
	}
	a.number = planned.Schema.Revision // putStable stores it as the revision
	planned.Schema.Changed = a.pos
	a.putStable(local, planned.Schema)
	if planned.Trashed != nil {
		planned.Trashed.Stable = local
		a.moveToTrash(planned.Trashed)
	} else if t := a.state.editor.TrashedByID(local.ID); t != nil {
		a.undropStable(t, planned.Schema.Incarnation)
	}
}
