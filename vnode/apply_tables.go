package vnode

// What statements do to tables. In a replay they meet what later ones have made of
// them: each asks who had a name at its own place in the log (tombstone).

// misplaced is why a child can't be made of a super table, of which a replay may
// find only the tombstone: it is gone, or it is another one than the child was made for.
func misplaced(s *Stable, tombstone *tombstone, under objectID) fault {
	switch {
	case s == nil && tombstone == nil:
		return faultNoStable
	case s != nil && s.id != under, tombstone != nil && tombstone.id != under:
		return faultSchemaChanged
	}
	return faultNone
}

// table and stable are what the statement at hand sees under a name: nothing
// that a later statement created. Only a replay may see the tombstone of what was
// dropped later: then what the statement does to it has no effect.
func (a *applier) table(name string) (*Table, *tombstone) {
	if t := a.state.catalog.table(name); t != nil && t.id < a.pos {
		return t, nil
	}
	return nil, a.state.catalog.tombstoneAt(name, false, a.pos)
}

func (a *applier) stable(name string) (*Stable, *tombstone) {
	if s := a.state.catalog.stable(name); s != nil && s.id < a.pos {
		return s, nil
	}
	return nil, a.state.catalog.tombstoneAt(name, true, a.pos)
}

// taken is why the statement at hand can't create something under a name.
func (a *applier) taken(name string) fault {
	if t, tombstone := a.table(name); t != nil || tombstone != nil {
		return faultTableExists
	}
	if s, tombstone := a.stable(name); s != nil || tombstone != nil {
		return faultStableExists
	}
	return faultNone
}

// created reports whether what the statement at hand creates under a name needs
// not be created, which only a replay finds: because it is there, or because it
// came and went. later is who has the name now, zero if nobody.
func (a *applier) created(name string, stable bool, under, later objectID) bool {
	switch {
	case later == a.pos, a.state.catalog.wasDropped(a.pos):
		return true
	case later == 0:
		return false
	}
	// It was dropped before its namesake came. That drop is still to be
	// replayed, and moves the end to where it was.
	a.markDropped(&tombstone{id: a.pos, name: name, stable: stable, under: under, dropped: later})
	return true
}

// markChildDropped notes a child as dropped that the statement at hand creates of a
// super table which was dropped later.
func (a *applier) markChildDropped(name string, stable *tombstone) {
	if a.taken(name) == faultNone && !a.state.catalog.wasDropped(a.pos) {
		a.markDropped(&tombstone{id: a.pos, name: name, under: stable.id, dropped: stable.dropped})
	}
}

func (a *applier) putObject(of objectID, record []byte) {
	a.redefined = true
	a.state.store.Set(objectKey(keyObject, of), record)
}

func (a *applier) createStable(op CreateStable) outcome {
	if fault := a.taken(op.Name); fault == faultStableExists && op.IfNotExists {
		return outcome{result: Result{Existed: true}}
	} else if fault != faultNone {
		return outcome{fault: fault}
	}
	var later objectID
	if s := a.state.catalog.stable(op.Name); s != nil {
		later = s.id
	}
	if a.created(op.Name, true, 0, later) {
		return outcome{}
	}
	o := object{kind: objectStable, created: a.me.stamp, name: op.Name, schema: newSchema(op.Columns, a.pos), history: a.newHistory()}
	if o.schema.tags = op.Tags; a.date.Stamp != 0 {
		o.schema.naming.born = a.stableStamp(op.Name)
	}
	s := newStable(a.pos, &o)
	a.state.catalog.addStable(s)
	a.putObject(s.id, appendStable(nil, s))
	return outcome{}
}

func (a *applier) createTable(o *object, stable *Stable, ifNotExists bool) outcome {
	if fault := a.taken(o.name); fault == faultTableExists && ifNotExists {
		return outcome{result: Result{Existed: true}}
	} else if fault != faultNone {
		return outcome{fault: fault}
	}
	a.newTable(o, stable)
	return outcome{}
}

// newTable creates a table under a name that is free. In a replay there is none
// if it came and went.
func (a *applier) newTable(o *object, stable *Stable) *Table {
	var later, under objectID
	old := a.state.catalog.table(o.name)
	if old != nil {
		later = old.id
	}
	if stable != nil {
		under = stable.id
	}
	if a.created(o.name, false, under, later) {
		if later == a.pos {
			return old
		}
		return nil
	}
	o.created, o.history = a.me.stamp, a.newHistory()
	t := newTable(a.pos, o, stable)
	if a.state.piping.used {
		t.floor = lastDropOf(a.state.store.Records(), t.identity()).floor
	}
	a.state.catalog.addTable(t)
	a.putObject(t.id, appendTable(nil, t))
	return t
}

func (a *applier) dropTable(op DropTable) outcome {
	t, earlier := a.table(op.Name)
	switch {
	case earlier != nil:
		a.markDroppedEarlier(op.Name, false)
		return outcome{}
	case t == nil && op.IfExists:
		return outcome{result: Result{Existed: true}}
	case t == nil:
		return outcome{fault: faultNoTable}
	}
	a.tableDropped(t)
	stone := &tombstone{id: t.id, name: t.Name, under: t.under(), dropped: a.pos}
	a.state.catalog.dropTable(t, stone)
	a.markDropped(stone)
	return outcome{}
}

func (a *applier) dropStable(op DropStable) outcome {
	s, earlier := a.stable(op.Name)
	switch {
	case earlier != nil:
		a.markDroppedEarlier(op.Name, true)
		return outcome{}
	case s == nil && op.IfExists:
		return outcome{result: Result{Existed: true}}
	case s == nil:
		return outcome{fault: faultNoStable}
	}
	a.stableDropped(s)
	stone := &tombstone{id: s.id, name: s.Name, stable: true, dropped: a.pos}
	for _, child := range a.state.catalog.dropStable(s, stone) {
		a.markDropped(child)
	}
	a.markDropped(stone)
	return outcome{}
}

// markDropped ends an object. Without a record its rows are garbage.
func (a *applier) markDropped(stone *tombstone) {
	a.state.catalog.addTombstone(stone)
	a.unwatch(stone.id)
	a.redefined = true
	s := a.state.store
	for _, of := range appendSeries(nil, s.Records(), stone.id) {
		s.Delete(joinedKey(stone.id, objectID(of)))
		s.Delete(objectKey(keyErased, objectID(of)))
	}
	s.Delete(objectKey(keyObject, stone.id))
	s.Litter()
}

// markDroppedEarlier corrects when something was dropped that a power cut had let come
// back, and that loading had taken for dropped when its namesake was created.
func (a *applier) markDroppedEarlier(name string, stable bool) {
	for _, stone := range a.state.catalog.dropEarlier(name, stable, a.pos) {
		a.markDropped(stone)
	}
}
