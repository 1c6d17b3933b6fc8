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
//  1. It collects SuperTableRecords from each vgroup. "Stable" means super table, as in CREATE STABLE.
//  2. PlanAlignment, a pure function, picks the newest state of each super table.
//  3. It proposes each picked state to every vgroup, where alignStable runs under the store's lock.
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
func (v *LiveView) SuperTableRecords() (states []encodedRecord) {
	v.store.Lock()
	defer v.store.Unlock()
	for _, drop := range v.pipes.SharedDrops(v.store.Records(), catalog.AllDrops, func(drop catalog.DropRecord) bool { return drop.Stable }) {
		states = append(states, append(drop.Key(), drop.Value()...))
	}
	for _, it := range v.catalog.StableItems() {
		states = append(states, it.Record(0))
	}
	return states
}

// parseSuperTableRecord decodes one of SuperTableRecords. It returns a drop record or a super table; the other result is zero.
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

// PlanAlignment returns the states that every vgroup of a database must adopt, in order. groups has
// the result of SuperTableRecords for each vgroup.
//
// A super table that is still live has missed its DROP if a newer one has had its name, or if a
// drop record applies to it (Covers). The plan moves it to the trash; grace gives the time of that
// drop and how long UNDROP stays possible. A vgroup that lacks a super table gets an empty one, even
// if that is in the trash, so that UNDROP and PURGE succeed everywhere.
func PlanAlignment(groups [][]encodedRecord, grace catalog.Grace) (plan []encodedRecord, err error) {
	type stableRevision struct{ serial, revision uint64 }
	var (
		newest    = map[uint64]*catalog.Object{}    // by serial
		revisions = map[string]uint64{}             // the largest revision of each name
		drops     = map[string]catalog.DropRecord{} // by name, merged from all vgroups

		// How many vgroups have each state. One that all have is left out of the plan.
		vgroupsWithDrop     = map[catalog.DropRecord]int{}
		vgroupsWithRevision = map[stableRevision]int{}
	)
	for _, state := range slices.Concat(groups...) {
		drop, o, err := parseSuperTableRecord(state)
		if err != nil {
			return nil, err
		}
		if o.Name == "" { // the state is a drop record
			drop.Index = 0 // the index differs among vgroups
			drops[drop.Name] = drops[drop.Name].Merge(drop)
			vgroupsWithDrop[drop]++
			continue
		}
		if old := newest[o.Serial]; old == nil || o.Schema.Revision > old.Schema.Revision {
			newest[o.Serial] = &o
		}
		revisions[o.Name] = max(revisions[o.Name], o.Schema.Revision)
		vgroupsWithRevision[stableRevision{o.Serial, o.Schema.Revision}]++
	}
	// Plan the drop records that some vgroup lacks, and then the super tables.
	for _, name := range slices.Sorted(maps.Keys(drops)) {
		if drop := drops[name]; vgroupsWithDrop[drop] < len(groups) {
			plan = append(plan, append(drop.Key(), drop.Value()...))
		}
	}
	var live []encodedRecord // planned last, when their names are free
	for i, serial := range slices.Sorted(maps.Keys(newest)) {
		o := newest[serial]
		if lastDrop := drops[o.Name]; o.Trashed == nil && (o.Schema.Revision < revisions[o.Name] || lastDrop.Covers(o.Schema.Incarnation)) {
			o.Trashed = &catalog.Trashed{Grace: catalog.Grace{Dropped: grace.Dropped + 1 + int64(i), Until: grace.Until}} // tables of the same name need distinct ids
			if lastDrop.Covers(o.Schema.Incarnation) {
				o.Trashed.SharedAt = lastDrop.DroppedAt
			}
			o.Schema.Revision++
		}
		switch state := (catalog.Item{Stable: catalog.NewStable(0, o), Schema: o.Schema, StableDrop: o.Trashed}).Record(0); {
		case vgroupsWithRevision[stableRevision{serial, o.Schema.Revision}] == len(groups): // every vgroup is up to date
		case o.Trashed == nil:
			live = append(live, state)
		default:
			plan = append(plan, state)
		}
	}
	return append(plan, live...), nil
}

// alignStable adopts one state of PlanAlignment, unless this vgroup already has that revision or a
// later one.
func (a *applier) alignStable(cmd op.AlignStable) Outcome {
	// Mark the Number as executed, and update PipeState.On. The work is done outside runOnce,
	// because all states of an alignment have the same Number.
	a.runOnce(cmd.Numbered, func() Outcome { return Outcome{} })
	// A state is obsolete once a later statement has run.
	if len(cmd.State) == 0 || slices.ContainsFunc(a.state.executed, func(x executed) bool { return x.Number > cmd.Number }) {
		return Outcome{}
	}
	drop, o, err := parseSuperTableRecord(cmd.State)
	if err != nil {
		return Outcome{Fault: fault.BadStatement}
	}
	a.forceResync()
	if o.Name == "" { // the state is a drop record
		a.mergeDropRecord(drop)
		return Outcome{}
	}
	var local *catalog.Stable
	for _, s := range a.state.catalog.StablesByID() {
		if s.Serial == o.Serial {
			local = s
		}
	}
	if local != nil && local.Schema().Revision >= o.Schema.Revision {
		return Outcome{}
	}
	if s := a.stable(o.Name); o.Trashed == nil && s != nil && s != local {
		return Outcome{Fault: fault.NameTaken} // not expected: the plan moves that one to the trash first
	}
	if t := a.table(o.Name); o.Trashed == nil && t != nil {
		a.trashTable(t, cmd.Grace, 0)
	}
	a.adoptStable(local, &o)
	return Outcome{}
}

// adoptStable gives a super table the schema of o, and moves it to or from the trash. If local is nil it creates one.
func (a *applier) adoptStable(local *catalog.Stable, o *catalog.Object) {
	if local == nil {
		a.adopt(a.pos, o, nil)
		return
	}
	a.number, o.Schema.Changed = o.Schema.Revision, a.pos
	a.putStable(local, o.Schema)
	if o.Trashed != nil {
		o.Trashed.Stable = local
		a.moveToTrash(o.Trashed)
	} else if t := a.state.editor.TrashedByID(local.ID); t != nil {
		a.undropStable(t, o.Schema.Incarnation)
	}
}
