package vnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file has two subjects: range tombstones, which record DELETEs, and the additional series
// that a table gets when a pipe delivers rows that a local tombstone would hide (see seriesKey). A
// series is the store's unit of rows, and has its own tombstones.
//
// Both are kept as records of the store, which only Apply writes. A tombstone is shared if pipes
// ship it to other clusters, and local otherwise (see pipeState).

// rangeTombstone records a DELETE. It hides the values of a series in a time range whose version is
// upTo or older, whenever they arrive. It hides a whole row if all writes to the row are that old.
type rangeTombstone struct {
	Range
	upTo  version
	index id.Index // of the log entry; files written after it hold no covered value
}

// rangeTombstones holds the tombstones of one series. They are sorted by time and do not overlap.
type rangeTombstones []rangeTombstone

const rangeTombstonesVersion = 1

// append appends the record of the list. See docs/internals/format/vnode.md.
func (list rangeTombstones) append(dst []byte) []byte {
	dst = append(dst, rangeTombstonesVersion)
	for _, e := range list {
		dst = binary.AppendVarint(binary.AppendVarint(dst, e.From), e.To)
		dst = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(e.upTo.hlcTime)), uint64(e.upTo.origin))
		dst = binary.AppendUvarint(dst, uint64(e.index))
	}
	return dst
}

func parseRangeTombstones(src []byte) (list rangeTombstones, err error) {
	d := unpack.Checked(src)
	if len(src) > 0 {
		d.Fail(unpack.CheckVersion("range tombstone record", d.Byte(), rangeTombstonesVersion))
	}
	for len(d.Rest()) > 0 {
		e := rangeTombstone{Range{d.Varint(), d.Varint()}, version{hlc.Timestamp(d.BigUint64()), id.Cluster(d.BigUint64())}, id.Index(d.Uvarint())}
		if e.From >= e.To || len(list) > 0 && e.From < list[len(list)-1].To {
			d.Invalid("range tombstones out of order")
		}
		list = append(list, e)
	}
	return list, d.End()
}

func rangeTombstonesOf(records store.Records, of store.Series) rangeTombstones {
	list, _ := parseRangeTombstones(records.Get(objectKey(keyRangeTombstones, objectID(of)))) // state.load has checked all records
	return list
}

// overlapping returns the tombstones that overlap the timestamps [first, last].
func (list rangeTombstones) overlapping(first, last int64) rangeTombstones {
	if len(list) == 0 {
		return nil
	}
	list = list[sort.Search(len(list), func(i int) bool { return list[i].To > first }):]
	return list[:sort.Search(len(list), func(i int) bool { return list[i].From > last })]
}

// newest returns the largest version that any tombstone in the list covers.
func (list rangeTombstones) newest() (newest version) {
	for _, e := range list {
		newest = newest.max(e.upTo)
	}
	return newest
}

// mayCover reports whether the tombstones may cover a value of b. They must all overlap b.
func (list rangeTombstones) mayCover(b *store.Block) bool {
	return slices.ContainsFunc(list, func(e rangeTombstone) bool { return e.upTo.hlcTime >= b.Oldest })
}

// cover reports whether a single tombstone covers all of b. The tombstones must all overlap b.
func (list rangeTombstones) cover(b *store.Block) bool {
	return len(list) == 1 && list[0].From <= b.First && b.Last < list[0].To && !versionOf(b).newerThan(list[0].upTo)
}

// with returns a new list that includes e. Where two tombstones overlap, the newer version wins.
func (list rangeTombstones) with(e rangeTombstone) (next rangeTombstones) {
	add := func(x rangeTombstone, from, to int64) {
		if x.From, x.To = max(x.From, from), min(x.To, to); x.From < x.To {
			next = append(next, x)
		}
	}
	done := e.From // the part of e before this timestamp is handled
	for _, old := range list {
		if e.upTo.newerThan(old.upTo) {
			add(old, old.From, e.From)
			add(old, e.To, old.To)
		} else {
			add(e, done, old.From)
			next, done = append(next, old), max(done, old.To)
		}
	}
	add(e, done, e.To)
	slices.SortFunc(next, func(a, b rangeTombstone) int { return cmp.Compare(a.From, b.From) })
	return next
}

// union returns the tombstones of both lists. The result may share memory with either.
func (list rangeTombstones) union(other rangeTombstones) rangeTombstones {
	if len(list) == 0 {
		return other
	}
	for _, e := range other {
		list = list.with(e)
	}
	return list
}

// sharedRangeTombstones returns the shared range tombstones of a table.
func (p *pipeState) sharedRangeTombstones(records store.Records, table objectID) rangeTombstones {
	list, _ := parseRangeTombstones(records.Get(objectKey(keySharedRangeTombstones, table))) // state.load has checked all records
	return slices.DeleteFunc(list, func(e rangeTombstone) bool { return !p.shares(e.index) })
}

// missing reports whether e would hide more than the list does, from the timestamp oldest on.
func (list rangeTombstones) missing(e rangeTombstone, oldest int64) bool {
	from := max(e.From, oldest)
	for _, own := range list.overlapping(from, e.To-1) {
		if own.From > from || e.upTo.newerThan(own.upTo) {
			break
		}
		from = own.To
	}
	return from < e.To
}

// addRangeTombstones adds range tombstones to all series of a table and, if they are shared, to those that pipes ship.
func (a *applier) addRangeTombstones(t *Table, more rangeTombstones, shared bool) {
	s := a.state.store
	for _, of := range appendSeries(nil, s.Records(), t.id) {
		a.putRangeTombstones(objectKey(keyRangeTombstones, objectID(of)), rangeTombstonesOf(s.Records(), of), more)
	}
	if shared {
		a.putRangeTombstones(objectKey(keySharedRangeTombstones, t.id), a.state.pipes.sharedRangeTombstones(s.Records(), t.id), more)
	}
	a.noteWrite(t, more.newest())
	a.state.changes.noteTombstone(t.id)
	s.MarkGarbage()
}

// putRangeTombstones stores the union of two lists under a key, without the ranges that are older than KEEP.
// It takes linear time, and overwrites list.
func (a *applier) putRangeTombstones(key []byte, list, more rangeTombstones) {
	var done rangeTombstones // the result so far; it precedes list and the rest of more
	for _, e := range more {
		first := sort.Search(len(list), func(i int) bool { return list[i].To > e.From })
		overlapping := list.overlapping(e.From, e.To-1)
		e.index = a.index()
		done = append(append(done, list[:first]...), overlapping.with(e)...)
		if list = list[first:]; len(overlapping) > 0 { // the last one may overlap the next element of more
			list = list[len(overlapping)-1:]
			list[0], done = done[len(done)-1], done[:len(done)-1]
		}
	}
	a.state.store.Set(key, append(done, list...).overlapping(a.at.retained().From, math.MaxInt64).append(nil))
}

// A table starts with one series, whose id is the table's. It gets another when a pipe
// delivers rows that a local DELETE, or a former KEEP, would hide.
//
// A range tombstone hides all older values of its series, whenever they arrive. That is
// right for a shared DELETE. A local DELETE must remove only the rows that this cluster
// had, or the cluster could never become equal to its source again. Its tombstone cannot
// be removed either, because replicas compact at different times. The table therefore
// continues in a new series that has only the shared tombstones. Readers merge all series.

func seriesKey(table, series objectID) []byte {
	return binary.BigEndian.AppendUint64(objectKey(keySeries, table), uint64(series))
}

// walkSeries calls do for the records of additional series whose keys have a prefix, oldest first.
func walkSeries(records store.Records, prefix []byte, do func(table objectID, series store.Series)) error {
	return records.Walk(prefix, func(key, _ []byte) error {
		d := unpack.Checked(key[1:])
		do(objectID(d.BigUint64()), store.Series(d.BigUint64()))
		return d.End()
	})
}

// seriesOwners maps each additional series to its table.
type seriesOwners map[store.Series]objectID

func readSeriesOwners(records store.Records) (seriesOwners, error) {
	owners := seriesOwners{}
	return owners, walkSeries(records, []byte{keySeries}, func(table objectID, series store.Series) { owners[series] = table })
}

// table returns the id of the table that a series belongs to.
func (o seriesOwners) table(series store.Series) objectID { return cmp.Or(o[series], objectID(series)) }

// appendSeries appends all series of a table, oldest first.
func appendSeries(list []store.Series, records store.Records, table objectID) []store.Series {
	list = append(list, store.Series(table))
	_ = walkSeries(records, objectKey(keySeries, table), func(_ objectID, series store.Series) { // state.load has checked all records
		list = append(list, series)
	})
	return list
}

// bypassLocalDeletes starts a new series for each table in which a local DELETE would hide rows of the delivery.
func (in *deliveryState) bypassLocalDeletes(ctx context.Context) error {
	local := in.state.localRangeTombstones(in.pipeBatch)
	var tables []byte
	d := unpack.Checked(in.blocks)
	for b := (pipedBlock{}); len(local) > 0 && decodePipedBlock(&d, &b); {
		t := local[int(b.table)]
		if t.tombstones.overlapping(b.header.first, b.header.last).mayCover(&store.Block{Oldest: b.earliest()}) {
			tables = binary.AppendUvarint(tables, uint64(t.id))
			delete(local, int(b.table))
		}
	}
	if len(tables) == 0 {
		return d.Err()
	}
	return in.propose(ctx, opNewSeries, tables)
}

// tableWithTombstones is a table with some of its range tombstones.
type tableWithTombstones struct {
	id         objectID
	tombstones rangeTombstones
}

// localRangeTombstones returns the local range tombstones of the delivery's tables, by their numbers in the delivery.
func (s *View) localRangeTombstones(in *pipeBatch) map[int]tableWithTombstones {
	s.store.Lock()
	defer s.store.Unlock()
	records, expired, local := s.store.Records(), s.position().horizon.expired, map[int]tableWithTombstones{}
	if !hasAny(records, keyRangeTombstones) && len(expired) == 0 {
		return nil
	}
	for i := range in.tables {
		t := s.catalog.table(in.tables[i].name)
		if t == nil || len(expired) == 0 && t.written != 0 && t.written < in.oldest { // all delivered rows are newer than its tombstones
			continue
		}
		shared := s.pipes.sharedRangeTombstones(records, t.id)
		isShared := func(e rangeTombstone) bool { return !shared.missing(e, s.position().retained().From) }
		if list := slices.DeleteFunc(rangeTombstonesOf(records, t.series), isShared).union(expired.of(t.series)); len(list) > 0 {
			local[i] = tableWithTombstones{t.id, list}
		}
	}
	return local
}

// newSeries applies opNewSeries. It is a barrier, because each new series uses the next log position as its id.
func (a *applier) newSeries(d *unpack.Reader) (outcome, error) {
	for s := a.state.store; len(d.Rest()) > 0; {
		t := a.state.catalog.tableOf(objectID(d.Uvarint()))
		if t == nil {
			continue
		}
		a.pos++
		t = t.clone()
		t.series, t.seriesSince = store.Series(a.pos), a.version.hlcTime
		a.state.owners[t.series] = t.id
		s.Set(seriesKey(t.id, a.pos), nil)
		if shared := a.state.pipes.sharedRangeTombstones(s.Records(), t.id); len(shared) > 0 {
			s.Set(objectKey(keyRangeTombstones, a.pos), shared.append(nil))
		}
		a.putTable(t)
	}
	return outcome{}, d.End()
}
