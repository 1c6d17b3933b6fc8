package delta

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file detects write conflicts at the sink of a pipe, within one call of Deliver. When two
// clusters write the same row, the older value loses on both. The cluster with the newer value detects
// and counts the conflict when the older value arrives (P9 in docs/internals/pipes.md). Detection does
// not affect which value is stored.
//
// For example, A writes 1 to a row, and B writes 2 to it a moment later. Both end up with 2. B counts
// a conflict when the 1 arrives, and can save that value for the operator.
//
// Detection requires a read. catalog.Table.NewestWrite avoids that read unless this cluster has written to
// the table later than the other cluster.
//
// The count and the buffered conflicts belong to a translation, which converts the blocks of one
// delivered batch into blocks of this vgroup.

// Conflict holds the values of a remote row that lost a conflict: they differ from newer local
// values, or a newer DELETE covers them.
type Conflict struct {
	Table   string
	Columns []string // the timestamp is the first
	Values  []col.Value
	Written time.Time // by the clock of the origin cluster
}

// conflictBuffer buffers conflicts until they are passed to DeliverOptions.SaveConflicts.
type conflictBuffer struct {
	rows  []Conflict
	bytes int // approximate memory use
}

// maxConflictBufferBytes is the size at which a conflictBuffer is flushed.
const maxConflictBufferBytes = 1 << 20

// countConflicts counts the conflicts among the rows of a decoded block that x.keepRow selects. It
// walks the delivered rows c and the local rows in timestamp order. A delivered row is checked if a
// local row has its timestamp, or if the table has range tombstones.
func (x *translation) countConflicts(ctx context.Context, c *scan.Cursor, to *apply.Destination) error {
	times, tombstones := c.Values.Timestamps, catalog.RangeTombstonesOf(x.records, to.Table.Series)
	next := 0 // the first row that has not been checked

	// checkUpTo checks the delivered rows from next to end-1. If local is not nil, it is a local block,
	// and localRow is the index of its row with the same timestamp as row end-1.
	checkUpTo := func(end int, local *scan.Cursor, localRow int) (err error) {
		for ; next < end && err == nil; next++ {
			switch {
			case !x.keepRow[next]:
			case local != nil && next == end-1:
				err = x.checkConflict(c, next, to, tombstones, local, localRow)
			case len(tombstones) > 0:
				err = x.checkConflict(c, next, to, tombstones, nil, 0)
			}
		}
		return err
	}

	err := x.local.ReadRows(ctx, to.Frozen(), block.Range{From: c.Header.First, To: c.Header.Last + 1}, func(r scan.RowRun) (err error) {
		for localRow := r.Lo; localRow < r.Hi && err == nil; localRow++ {
			if row, found := slices.BinarySearch(times, r.Cursor.Values.Timestamps[localRow]); found {
				err = checkUpTo(row+1, r.Cursor, localRow)
			}
		}
		return err
	})
	if err != nil && !errors.Is(err, fault.ErrDamaged) { // damaged local rows cause no conflict, and must not stop a pipe
		return err
	}
	return checkUpTo(len(times), nil, 0)
}

// checkConflict counts one delivered row as a conflict if any of its values loses, and buffers those
// values. A value loses to a newer DELETE, or to a newer and different value, unless the same cluster
// wrote both. If a local row has the same timestamp, local is its block and localRow its index.
// Otherwise local is nil.
func (x *translation) checkConflict(
	c *scan.Cursor, row int, to *apply.Destination, tombstones catalog.RangeTombstones, local *scan.Cursor, localRow int,
) error {
	ts := c.Values.Timestamps[row]
	deleted := tombstones.Overlapping(ts, ts).Newest()
	lost := Conflict{Table: to.Table.Name, Written: c.Version(row).HLCTime.Time()}

	for j := range c.Values.Columns {
		v, winner := c.Versions.Cell(j, row), deleted
		if k, stored := localCell(c, j, local, localRow); stored != block.Absent {
			winner = stored
			if local.ValueHash(k, localRow) == c.ValueHash(j, row) { // for example, a client retried its INSERT here
				continue
			}
		}
		if v != block.Absent && winner.NewerThan(v) && winner.Origin != v.Origin {
			lost.Columns = append(lost.Columns, c.Values.Columns[j].Name)
			lost.Values = append(lost.Values, c.Values.Columns[j].Value(row))
		}
	}

	if len(lost.Values) == 0 {
		return nil
	}
	x.Conflicts++
	if x.SaveConflicts == nil {
		return nil
	}

	lost.Columns = slices.Insert(lost.Columns, 0, to.Schema.Time.Name)
	lost.Values = slices.Insert(lost.Values, 0, col.Value{Type: col.TypeTimestamp, Int: ts})
	for _, v := range lost.Values {
		x.conflicts.bytes += op.ValueBytes + len(v.Text)
	}
	x.conflicts.rows = append(x.conflicts.rows, lost)

	if x.conflicts.bytes < maxConflictBufferBytes {
		return nil
	}
	return x.flushConflicts()
}

// localCell returns the index in local of a column of the delivered block c, and the version of its
// value in a local row. That is block.Absent if local is nil or lacks the column.
func localCell(c *scan.Cursor, column int, local *scan.Cursor, localRow int) (int, block.Version) {
	if local != nil {
		if k, ok := c.ColumnIn(local, column); ok {
			return k, local.Versions.Cell(k, localRow)
		}
	}
	return 0, block.Absent
}

func (x *translation) flushConflicts() error {
	rows := x.conflicts.rows
	x.conflicts = conflictBuffer{}
	if len(rows) == 0 {
		return nil
	}
	if err := x.leader.CheckSpace(op.Insert{}); err != nil { // otherwise every refused retry would save them again
		return err
	}
	return x.SaveConflicts(rows)
}
