package vnode

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// erasure is what a DELETE leaves: values of a series in a range of time do not exist if their
// version is upTo or older, whenever they arrive. Nor does a row all of whose writes are so old.
type erasure struct {
	Range
	upTo  version
	index id.Index // of the entry: files that were written after it hold no such value
}

// erasures are those of one series, in order of time. They do not overlap.
type erasures []erasure

const erasuresVersion = 1

// append appends their record: docs/format/vnode.md.
func (list erasures) append(dst []byte) []byte {
	dst = append(dst, erasuresVersion)
	for _, e := range list {
		dst = binary.AppendVarint(binary.AppendVarint(dst, e.From), e.To)
		dst = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(e.upTo.stamp)), uint64(e.upTo.origin))
		dst = binary.AppendUvarint(dst, uint64(e.index))
	}
	return dst
}

func parseErasures(src []byte) (list erasures, err error) {
	d := newDecoder(src)
	if len(src) > 0 {
		d.stop(checkVersion("record of erasures", d.byte(), erasuresVersion))
	}
	for len(d.rest()) > 0 {
		e := erasure{Range{d.varint(), d.varint()}, version{hlc.Stamp(d.uint64()), id.Cluster(d.uint64())}, id.Index(d.uvarint())}
		if e.From >= e.To || len(list) > 0 && e.From < list[len(list)-1].To {
			d.fail("erasures out of order")
		}
		list = append(list, e)
	}
	return list, d.end()
}

func erasuresOf(records store.Records, of store.Series) erasures {
	list, _ := parseErasures(records.Get(objectKey(keyErased, objectID(of)))) // state.load has read them all
	return list
}

// within is those that cover any of the timestamps first to last.
func (list erasures) within(first, last int64) erasures {
	if len(list) == 0 {
		return nil
	}
	list = list[sort.Search(len(list), func(i int) bool { return list[i].To > first }):]
	return list[:sort.Search(len(list), func(i int) bool { return list[i].From > last })]
}

// newest is the largest version that they erase.
func (list erasures) newest() (newest version) {
	for _, e := range list {
		newest = newest.max(e.upTo)
	}
	return newest
}

// touch reports whether they may erase a value of a block that they are within.
func (list erasures) touch(b *store.Block) bool {
	return slices.ContainsFunc(list, func(e erasure) bool { return e.upTo.stamp >= b.Oldest })
}

// cover reports whether they erase all of a block that they are within.
func (list erasures) cover(b *store.Block) bool {
	return len(list) == 1 && list[0].From <= b.First && b.Last < list[0].To && !versionOf(b).above(list[0].upTo)
}

// with is the list and one more. Where two meet, the newer version holds.
func (list erasures) with(e erasure) (next erasures) {
	add := func(x erasure, from, to int64) {
		if x.From, x.To = max(x.From, from), min(x.To, to); x.From < x.To {
			next = append(next, x)
		}
	}
	done := e.From // up to where e is in next
	for _, old := range list {
		if e.upTo.above(old.upTo) {
			add(old, old.From, e.From)
			add(old, e.To, old.To)
		} else {
			add(e, done, old.From)
			next, done = append(next, old), max(done, old.To)
		}
	}
	add(e, done, e.To)
	slices.SortFunc(next, func(a, b erasure) int { return cmp.Compare(a.From, b.From) })
	return next
}

// union returns the erasures of both lists. The result may share memory with either.
func (list erasures) union(other erasures) erasures {
	if len(list) == 0 {
		return other
	}
	for _, e := range other {
		list = list.with(e)
	}
	return list
}

// sharedErasures returns the shared range tombstones of a table.
func (p *piping) sharedErasures(records store.Records, table objectID) erasures {
	list, _ := parseErasures(records.Get(objectKey(keySharedErased, table))) // state.load has checked all records
	return slices.DeleteFunc(list, func(e erasure) bool { return !p.shares(e.index) })
}

// lack reports whether e would hide more than the list does, from the timestamp oldest on.
func (list erasures) lack(e erasure, oldest int64) bool {
	from := max(e.From, oldest)
	for _, own := range list.within(from, e.To-1) {
		if own.From > from || e.upTo.above(own.upTo) {
			break
		}
		from = own.To
	}
	return from < e.To
}

// erase adds range tombstones to all series of a table and, if they are shared, to those that pipes ship.
func (a *applier) erase(t *Table, more erasures, shared bool) {
	s := a.state.store
	for _, of := range appendSeries(nil, s.Records(), t.id) {
		a.putErasures(objectKey(keyErased, objectID(of)), erasuresOf(s.Records(), of), more)
	}
	if shared {
		a.putErasures(objectKey(keySharedErased, t.id), a.state.piping.sharedErasures(s.Records(), t.id), more)
	}
	a.raise(t, more.newest())
	a.state.changes.noteErasure(t.id)
	s.Litter()
}

// putErasures stores the union of two lists under a key, without what KEEP has overtaken.
func (a *applier) putErasures(key []byte, list, more erasures) {
	for _, e := range more {
		first := sort.Search(len(list), func(i int) bool { return list[i].To > e.From })
		met := list.within(e.From, e.To-1)
		e.index = a.index()
		list = slices.Replace(list, first, first+len(met), met.with(e)...)
	}
	a.state.store.Set(key, list.within(a.at.retained().From, math.MaxInt64).append(nil))
}
