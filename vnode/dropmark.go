package vnode

import (
	"cmp"
	"math"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// dropMark is what a DROP leaves under a name, so that no older write of another cluster brings the
// table or its rows back. UNDROP does not remove it: what it brings back was created before the
// mark, and so is not meant by it.
type dropMark struct {
	name string
	at   version
}

// maxDropMarks is how many a vgroup keeps, the newest, however old: some 20 MB at most.
const maxDropMarks = 1 << 16

// dropMarks are those of a vgroup. Guarded by the store's lock.
type dropMarks struct {
	list   []dropMark // by stamp; its elements never change, so it may be shared
	byName map[string][]version
}

const dropMarkVersion = 1

// append appends the record of a mark: docs/format/vnode.md.
func (m dropMark) append(dst []byte) []byte {
	return appendBytes(appendVersion(append(dst, dropMarkVersion), m.at), m.name)
}

func (d *decoder) dropMark() dropMark {
	if v := d.byte(); d.err == nil {
		d.stop(checkVersion("mark of a drop", v, dropMarkVersion))
	}
	return dropMark{at: d.version(), name: d.name()}
}

func (m dropMark) key() []byte { return objectKey(keyDropMark, objectID(m.at.stamp)) }

func (ms *dropMarks) load(records store.Records) error {
	*ms = dropMarks{byName: map[string][]version{}}
	return walkObjects(records, []byte{keyDropMark}, func(_ objectID, record []byte) error {
		d := decoder{src: record}
		ms.add(d.dropMark())
		return d.end()
	})
}

func (ms *dropMarks) add(m dropMark) {
	ms.list, ms.byName[m.name] = append(ms.list, m), append(ms.byName[m.name], m.at)
}

// putDropMark keeps a mark, unless it is a repetition.
func (a *applier) putDropMark(m dropMark) {
	ms := &a.state.drops
	if n := len(ms.list); n > 0 && m.at.stamp <= ms.list[n-1].at.stamp {
		return
	}
	ms.add(m)
	a.state.store.Set(m.key(), m.append(nil))
	if oldest := ms.list[0]; len(ms.list) > maxDropMarks {
		if ms.list, ms.byName[oldest.name] = ms.list[1:], ms.byName[oldest.name][1:]; len(ms.byName[oldest.name]) == 0 {
			delete(ms.byName, oldest.name)
		}
		a.state.store.Delete(oldest.key())
	}
}

// leavesMark is the byte behind the body of a drop from level.Files on. It stands in the log, as
// replicas learn of a level at different moments.
const leavesMark = 1

func (k opKind) drops() bool { return k == opDropTable || k == opDropStable || k == opTrash }

// noteDrop leaves the mark of the statement at hand, which has dropped something.
func (a *applier) noteDrop(name string) {
	if a.marks {
		a.putDropMark(dropMark{name, a.me})
	}
}

// between reports whether a name was dropped after a write, and before something was created.
func (ms *dropMarks) between(name string, write, created version) bool {
	for _, drop := range ms.byName[name] {
		if !write.above(drop) && created.above(drop) {
			return true
		}
	}
	return false
}

// droppedSince reports whether a foreign write is about a table or super table that was dropped
// after it, by itself or with stable, its super table if it is not there. The fault says that the
// mark which would tell may be forgotten.
func (a *applier) droppedSince(write version, name, stable string) (bool, fault) {
	c, ms := a.state.catalog, &a.state.drops
	created := version{stamp: math.MaxUint64}
	if t := c.table(name); t != nil {
		if created = a.creation(t.Created, t.origin); t.Stable != nil {
			stable = cmp.Or(stable, t.Stable.Name)
		}
	} else if s := c.stable(name); s != nil {
		created = a.creation(s.Created, s.origin)
	}
	parent := created // whichever is older shows an UNDROP of the super table
	if s := c.stable(stable); s != nil && parent.above(a.creation(s.Created, s.origin)) {
		parent = a.creation(s.Created, s.origin)
	}
	switch {
	case ms.between(name, write, created), ms.between(stable, write, parent):
		return true, faultNone
	case len(ms.list) == maxDropMarks && ms.list[0].at.above(write) && created.above(write):
		return false, faultTooOld
	}
	return false, faultNone
}

// rowsDroppedSince is droppedSince for the rows of an insert.
func (a *applier) rowsDroppedSince(in *insertTable) (bool, fault) {
	if !in.heedsDrops {
		return false, faultNone
	}
	if t := a.state.catalog.tableOf(in.id); t != nil {
		return a.droppedSince(in.own, t.Name, "")
	}
	return a.droppedSince(in.own, in.name, in.stable)
}

// heededTarget is target, or nil for foreign rows whose table was dropped since. A table that
// they create has their version.
func (a *applier) heededTarget(in *insertTable) *Table {
	if !in.heedsDrops {
		return a.target(in)
	}
	if dropped, _ := a.rowsDroppedSince(in); dropped {
		return nil
	}
	defer func(me version) { a.me = me }(a.me)
	a.me, a.at.stamp = in.own, max(a.at.stamp, in.own.stamp)
	return a.target(in)
}
