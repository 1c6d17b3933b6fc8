package vnode

import (
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file makes the super tables of a database equal in all its vgroups again. The caller
// collects StableStates from each vgroup, passes them to PlanAlignment, and writes each state of
// the plan to every vgroup as an AlignStable. A serial identifies a super table in all vgroups, and
// a revision identifies its last change. Both are statement numbers (see Numbered).

// After tnode recover, the logs of a database's vgroups may end at different statements about a
// super table. All vgroups apply those in one order, so a vgroup that is behind has an earlier
// revision of the same schema, with the same column IDs and tag slots. It can adopt the newest
// revision as it is. A statement that left no record, such as PURGE, counts as lost.

// StableStates returns the records of all super tables, live or in the trash, and of their shared drops.
func (s *View) StableStates() (states [][]byte) {
	s.store.Lock()
	defer s.store.Unlock()
	for _, r := range s.pipes.sharedDrops(s.store.Records(), allDrops, func(r dropRecord) bool { return r.stable }) {
		states = append(states, append(r.key(), r.value()...))
	}
	for _, it := range s.catalog.stableItems() {
		states = append(states, it.record(0))
	}
	return states
}

// parseStableState decodes one of StableStates. It returns a drop record or a super table; the other result is zero.
func parseStableState(src []byte) (r dropRecord, o object, err error) {
	if d := unpack.Checked(src); len(src) > 0 && src[0] == keyTableTombstone {
		r = decodeDropRecord(&d)
		return r, o, d.End()
	}
	if o, err = parseObject(src); err == nil && o.kind != objectStable {
		err = unpack.Corruptf("record of %s is not a super table record", o.name)
	}
	return r, o, err
}

// PlanAlignment takes the StableStates of all vgroups of a database, and returns the states that
// each must adopt, in order. A live super table goes to the trash with grace if a newer one has
// had its name, or a shared drop covers it. A vgroup that lacks a super table gets an empty one,
// also in the trash, so that UNDROP and PURGE succeed everywhere.
func PlanAlignment(groups [][][]byte, grace Grace) (plan [][]byte, err error) {
	var (
		newest    = map[uint64]*object{} // by serial
		revisions = map[string]uint64{}  // the largest revision of each name
		drops     = map[string]dropRecord{}
		holders   = map[any]int{} // how many vgroups have a drop record, or a serial and revision
	)
	for _, state := range slices.Concat(groups...) {
		r, o, err := parseStableState(state)
		if err != nil {
			return nil, err
		}
		if o.name == "" {
			r.index = 0 // the index differs among vgroups
			drops[r.name] = drops[r.name].merge(r)
			holders[r]++
			continue
		}
		if old := newest[o.serial]; old == nil || o.schema.revision > old.schema.revision {
			newest[o.serial] = &o
		}
		revisions[o.name] = max(revisions[o.name], o.schema.revision)
		holders[[2]uint64{o.serial, o.schema.revision}]++
	}
	for _, name := range slices.Sorted(maps.Keys(drops)) {
		if r := drops[name]; holders[r] < len(groups) {
			plan = append(plan, append(r.key(), r.value()...))
		}
	}
	var live [][]byte // planned last, when their names are free
	for i, serial := range slices.Sorted(maps.Keys(newest)) {
		o := newest[serial]
		if last := drops[o.name]; o.trashed == nil && (o.schema.revision < revisions[o.name] || last.covers(o.schema.incarnation)) {
			o.trashed = &Trashed{Grace: Grace{grace.Dropped + 1 + int64(i), grace.Until}} // tables of the same name need distinct ids
			if last.covers(o.schema.incarnation) {
				o.trashed.shared = last.at
			}
			o.schema.revision++
		}
		switch state := (item{stable: newStable(0, o), schema: o.schema, under: o.trashed}).record(0); {
		case holders[[2]uint64{serial, o.schema.revision}] == len(groups):
		case o.trashed == nil:
			live = append(live, state)
		default:
			plan = append(plan, state)
		}
	}
	return append(plan, live...), nil
}

// AlignStable adopts one state of PlanAlignment. It is idempotent, and does nothing after a
// statement with a larger Number. All states of an alignment have the same Number.
type AlignStable struct {
	State []byte // if empty, the statement only updates whether the database has outgoing pipes
	Grace        // for a table that is dropped because it has the name of a live super table
	Numbered
}

func (AlignStable) kind() opKind { return opAlignStable }

func (op AlignStable) append(dst []byte) []byte {
	return appendNumbered(appendGrace(unpack.AppendPrefixed(dst, op.State), op.Grace), op.Numbered)
}

func (a *applier) alignStable(op AlignStable) outcome {
	// Record the Number and follow the statement's Date. The work is done outside runOnce,
	// because all states of an alignment have the same Number.
	a.runOnce(op.Numbered, func() outcome { return outcome{} })
	if len(op.State) == 0 || slices.ContainsFunc(a.state.executed, func(x executed) bool { return x.Number > op.Number }) {
		return outcome{}
	}
	r, o, err := parseStableState(op.State)
	if err != nil {
		return outcome{fault: faultBadStatement}
	}
	a.forceResync()
	if o.name == "" {
		a.mergeDropRecord(r)
		return outcome{}
	}
	var own *Stable
	for _, s := range a.state.catalog.stablesByID() {
		if s.serial == o.serial {
			own = s
		}
	}
	if own != nil && own.Schema().revision >= o.schema.revision {
		return outcome{}
	}
	if s := a.stable(o.name); o.trashed == nil && s != nil && s != own {
		return outcome{fault: faultNameTaken} // not expected: the plan moves that one to the trash first
	}
	if t := a.table(o.name); o.trashed == nil && t != nil {
		a.hideTable(t, op.Grace, 0)
	}
	a.adoptStable(own, &o)
	return outcome{}
}

// adoptStable gives a super table the schema of o, and moves it to or from the trash. If own is nil it creates one.
func (a *applier) adoptStable(own *Stable, o *object) {
	if own == nil {
		a.adopt(a.pos, o, nil)
		return
	}
	a.number, o.schema.changed = o.schema.revision, a.pos
	a.putStable(own, o.schema)
	if o.trashed != nil {
		o.trashed.Stable = own
		a.hide(o.trashed)
	} else if t := a.state.editor.trashedByID(own.id); t != nil {
		a.undropStable(t, o.schema.incarnation)
	}
}

// StableStates returns the records of all super tables, live or in the trash, and of their shared drops.
func (v *Vnode) StableStates() (states [][]byte) { return v.current.Load().StableStates() }
