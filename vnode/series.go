package vnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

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
		d := newDecoder(key[1:])
		do(objectID(d.uint64()), store.Series(d.uint64()))
		return d.end()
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
func (in *intake) bypassLocalDeletes(ctx context.Context) error {
	local := in.localErasures()
	var tables []byte
	d := newDecoder(in.blocks)
	for b := (pipedBlock{}); len(local) > 0 && d.pipedBlock(&b); {
		t := local[int(b.table)]
		if t.erased.within(b.head.first, b.head.last).touch(&store.Block{Oldest: b.earliest()}) {
			tables = binary.AppendUvarint(tables, uint64(t.id))
			delete(local, int(b.table))
		}
	}
	if len(tables) == 0 {
		return d.err()
	}
	return in.propose(ctx, opNewSeries, tables)
}

// erasedTable is a table with some of its range tombstones.
type erasedTable struct {
	id     objectID
	erased erasures
}

// localErasures returns the local range tombstones of the delivery's tables, by their numbers in the delivery.
func (in *intake) localErasures() map[int]erasedTable {
	s := in.state
	s.store.Lock()
	defer s.store.Unlock()
	records, expired, local := s.store.Records(), s.position().horizon.expired, map[int]erasedTable{}
	if !hasAny(records, keyErased) && len(expired) == 0 {
		return nil
	}
	for i := range in.tables {
		t := s.catalog.table(in.tables[i].name)
		if t == nil || len(expired) == 0 && t.written != 0 && t.written < in.oldest { // all delivered rows are newer than its tombstones
			continue
		}
		shared := s.piping.sharedErasures(records, t.id)
		isShared := func(e erasure) bool { return !shared.lack(e, s.position().retained().From) }
		if list := slices.DeleteFunc(erasuresOf(records, t.series), isShared).union(expired.of(t.series)); len(list) > 0 {
			local[i] = erasedTable{t.id, list}
		}
	}
	return local
}

// newSeries applies opNewSeries. It is a barrier, because each new series uses the next log position as its id.
func (a *applier) newSeries(d *decoder) (outcome, error) {
	for s := a.state.store; len(d.rest()) > 0; {
		t := a.state.catalog.tableOf(objectID(d.uvarint()))
		if t == nil {
			continue
		}
		a.pos++
		t = t.clone()
		t.series, t.seriesSince = store.Series(a.pos), a.me.stamp
		a.state.owners[t.series] = t.id
		s.Set(seriesKey(t.id, a.pos), nil)
		if shared := a.state.piping.sharedErasures(s.Records(), t.id); len(shared) > 0 {
			s.Set(objectKey(keyErased, a.pos), shared.append(nil))
		}
		a.putTable(t)
	}
	return outcome{}, d.end()
}
