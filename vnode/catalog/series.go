package catalog

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file lets replication restore rows that were deleted only in this cluster. Suppose that A
// replicates to B, and an operator runs DELETE on B by mistake. The DELETE leaves a range tombstone,
// which hides all older values in its range, even if A sends them again. B cannot remove the
// tombstone: its replicas compact at different times, so different rows would reappear on each.
//
// The store keeps rows and tombstones under an ID called a series. B therefore gives the table a
// second series, which inherits only the tombstones of replicated DELETEs, and stores further rows
// there. Readers merge all series of a table. The same happens if a former, shorter KEEP would hide
// the rows that arrive.
//
// The first series of a table has the table's ID and needs no record. Each additional series has one
// record, which only Apply writes.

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
		o, err := PeekObject(record)
		// A super table has no rows. A child counts only while the record of its super table exists.
		if err == nil && (o.Kind == ObjectPlain || o.Kind == ObjectChild && records.Get(ObjectKey(KeyObject, o.Stable)) != nil) {
			list = AppendSeries(list, records, of)
		}
		return err
	})
	slices.Sort(list)
	return list, err
}
