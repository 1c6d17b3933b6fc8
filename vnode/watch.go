package vnode

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// watch is how a DROP of another cluster finds out that a table has no newer row. Apply reads no
// rows, and while the master does clients go on writing. So:
//
//	Apply sets a watch ──▶ the master reads the table ── no newer row ──▶ Apply drops it, if that
//	                                                                      watch is still there
//
// A newer row that is written meanwhile ends the watch, and the master finds it next time.
type watch struct {
	floor version
	since id.Index
}

func (s *state) loadWatches(records store.Records) error {
	s.watches = map[objectID]watch{}
	return walkObjects(records, []byte{keyWatch}, func(of objectID, record []byte) error {
		d := decoder{src: record}
		s.watches[of] = watch{d.version(), id.Index(d.uvarint())}
		return d.end()
	})
}

// watched reports whether a table has got no row above a floor since an entry. If that is not known
// it is watched from now on.
func (a *applier) watched(t *Table, floor version, since id.Index) bool {
	if w, ok := a.state.watches[t.id]; ok && !w.floor.above(floor) {
		return w.since == since
	}
	a.state.watches[t.id] = watch{floor, a.index()}
	a.state.store.Set(objectKey(keyWatch, t.id), binary.AppendUvarint(appendVersion(nil, floor), uint64(a.index())))
	return false
}

// wrote says that a table has got rows up to a version.
func (a *applier) wrote(t *Table, v version) {
	if a.raise(t, v); len(a.state.watches) > 0 && v.above(a.state.watches[t.id].floor) {
		a.unwatch(t.id)
	}
}

func (a *applier) unwatch(table objectID) {
	if _, ok := a.state.watches[table]; ok {
		delete(a.state.watches, table)
		a.state.store.Delete(objectKey(keyWatch, table))
	}
}

// newestRow is the version of the newest row of a table. Blocks that lie over no other are not read.
func (r *reader) newestRow(t *Table) (newest version, err error) {
	r.want(t.Schema(), nil)
	for err = r.seek(t, Range{}.whole()); err == nil; {
		var x run
		var more bool
		if x, more, err = r.next(); !more {
			break
		}
		if x.whole {
			newest = newest.max(versionOf(&x.block.Block))
			continue
		}
		for row := x.lo; row < x.hi; row++ {
			newest = newest.max(x.block.version(row))
		}
	}
	return newest, err
}
