package catalog

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file maps tables to series. A series is the store's unit of rows, and has its own range
// tombstones. The mapping is kept in records, which only Apply writes.

// A table starts with one series, whose id is the table's. It gets another when a pipe
// delivers rows that a local DELETE, or a former KEEP, would hide.
//
// A DELETE is shared if pipes ship it to other clusters, and local otherwise. A range tombstone hides
// all older values of its series, whenever they arrive. That is right for a shared DELETE. A local
// DELETE must remove only the rows that this cluster had, or the cluster could never become equal to
// its source again. Its tombstone cannot be removed either, because replicas compact at different
// times. The table therefore continues in a new series that has only the shared tombstones. Readers
// merge all series.

// SeriesKey returns the key of the record that assigns an additional series to a table.
func SeriesKey(table, series ObjectID) []byte {
	return binary.BigEndian.AppendUint64(ObjectKey(KeySeries, table), uint64(series))
}

// walkSeries calls do for the records of additional series whose keys have a prefix, oldest first.
func walkSeries(records store.Records, prefix []byte, do func(table ObjectID, series store.Series)) error {
	return records.Walk(prefix, func(key, _ []byte) error {
		d := unpack.Checked(key[1:])
		do(ObjectID(d.BigUint64()), store.Series(d.BigUint64()))
		return d.End()
	})
}

// SeriesOwners maps each additional series to its table.
type SeriesOwners map[store.Series]ObjectID

// ReadSeriesOwners reads the tables of all additional series from the records.
func ReadSeriesOwners(records store.Records) (SeriesOwners, error) {
	owners := SeriesOwners{}
	return owners, walkSeries(records, []byte{KeySeries}, func(table ObjectID, series store.Series) { owners[series] = table })
}

// Table returns the id of the table that a series belongs to.
func (o SeriesOwners) Table(series store.Series) ObjectID { return cmp.Or(o[series], ObjectID(series)) }

// AppendSeries appends all series of a table, oldest first.
func AppendSeries(list []store.Series, records store.Records, table ObjectID) []store.Series {
	list = append(list, store.Series(table))
	_ = walkSeries(records, ObjectKey(KeySeries, table), func(_ ObjectID, series store.Series) { // apply.Load has checked all records
		list = append(list, series)
	})
	return list
}

// SeriesOf returns all series of the tables. The result is never nil, which a store would take to mean
// every series.
func SeriesOf(records store.Records, tables []*Table) []store.Series {
	list, several := make([]store.Series, 0, len(tables)), HasRecords(records, KeySeries)
	for _, t := range tables {
		if several {
			list = AppendSeries(list, records, t.ID)
		} else {
			list = append(list, store.Series(t.ID))
		}
	}
	return list
}

// AllSeries returns the series of all tables, live or in the trash, in ascending order.
func AllSeries(records store.Records) (list []store.Series, err error) {
	err = WalkObjects(records, []byte{KeyObject}, func(of ObjectID, record []byte) error {
		o, err := ParseObject(record)
		if err == nil && (o.Kind == ObjectPlain || o.Kind == ObjectChild && records.Get(ObjectKey(KeyObject, o.Stable)) != nil) {
			list = AppendSeries(list, records, of)
		}
		return err
	})
	slices.Sort(list)
	return list, err
}
