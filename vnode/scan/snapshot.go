package scan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file defines the input of a query, and the simple reads that UNDROP ... AS, a restore and a rollup
// need. Package apply opens a snapshot under the store's lock. One call then owns it, and reads without
// the lock.

// Snapshot is a query's snapshot of tables, columns and rows, as of one log entry.
// It is unrelated to the Raft snapshots that replicas send each other.
type Snapshot struct {
	View    *store.View      // the query closes it
	Span    block.Range      // excludes expired timestamps
	Tables  []*catalog.Table // nil in place of a table that has been dropped
	Schema  *catalog.Schema
	Columns []catalog.Column

	MaxBlockSpan int64 // the longest time span of a block that a Scanner builds

	// Tombstones is Reader.Tombstones for the methods of this file.
	Tombstones func(store.Records, *catalog.Table, store.Series) catalog.RangeTombstones
}

// SelectColumns sets Columns to the named columns. It returns
// fault.ErrNoTable, fault.ErrSchemaChanged or fault.ErrNoColumn for the table name.
func (s *Snapshot) SelectColumns(name string, schemaHash catalog.SchemaHash, columns []string) error {
	if s.Schema == nil {
		return fmt.Errorf("%w: %s", fault.ErrNoTable, name)
	}
	if !schemaHash.Matches(s.Schema) {
		return fmt.Errorf("table %s: %w", name, fault.ErrSchemaChanged)
	}
	s.Columns = make([]catalog.Column, 0, len(columns))
	for _, wanted := range columns {
		i := s.Schema.LiveIndex(wanted)
		if i < 0 {
			return fmt.Errorf("%w: %s of %s", fault.ErrNoColumn, wanted, name)
		}
		s.Columns = append(s.Columns, s.Schema.Columns[i])
	}
	return nil
}

func (s *Snapshot) reader() *Reader {
	rows := NewReader(s.View)
	rows.Tombstones = s.Tombstones
	rows.SelectColumns(s.Schema, s.Columns)
	return rows
}

// MergeHead combines the unflushed blocks of the snapshot's tables, as a scan does, so that later reads find fewer.
func (s *Snapshot) MergeHead() error {
	var p Packer
	pack := func(r *store.Reader, series store.Series, emit func(*store.Block) error) error {
		return p.PackAll(r, series, s.Schema, s.MaxBlockSpan, emit)
	}
	present := slices.DeleteFunc(slices.Clone(s.Tables), func(t *catalog.Table) bool { return t == nil })
	for _, series := range catalog.SeriesOf(s.View.Records, present) {
		if err := mergeHead(s.View, series, s.Span, pack); err != nil {
			return err
		}
	}
	return nil
}

// mergeHead combines the short blocks that recent inserts have left in span, and the unflushed blocks that overlap.
func mergeHead(view *store.View, series store.Series, span block.Range, pack store.Packer) error {
	if err := view.MergeHead(series, pack); err != nil {
		return err
	}
	return view.CompactTail(series, span, pack)
}

// FirstBatch returns the first batch of rows of the snapshot's only table, and whether more may follow.
// It ignores Columns, and returns all those that copyLayout requires.
func (s *Snapshot) FirstBatch(ctx context.Context) (rows *col.Rows, more bool, err error) {
	source := NewReader(s.View)
	source.Tombstones = s.Tombstones
	defer source.Close()
	out := newTableCopy(catalog.TableWithSchema{Table: s.Tables[0], ReadSchema: s.Schema})
	err = source.ReadRows(ctx, out.table.Frozen(), s.Span, func(r RowRun) error {
		l, columns := out.layoutWith(r)
		room := batchRows(columns) - out.rows.Len()
		if room <= 0 {
			return ErrStop
		}
		out.setLayout(l)
		r.Hi = min(r.Hi, r.Lo+room)
		appendValues(out.rows, l, r)
		if r.Hi-r.Lo == room {
			return ErrStop
		}
		return nil
	})
	if errors.Is(err, ErrStop) {
		return out.rows, true, nil
	}
	return out.rows, false, err
}

// SubtractFrom returns the part of rows that a restore may write without overwriting anything. A value
// that the table already has becomes NULL, and an existing row that would gain no value is left out.
// rows must be sorted by time, and the snapshot must have the same columns.
func (s *Snapshot) SubtractFrom(ctx context.Context, rows *col.Rows) (*col.Rows, error) {
	if s.Tables[0] == nil {
		return nil, fault.ErrNoTable
	}
	source := s.reader()
	defer source.Close()
	out, next := EmptyLike(rows), 0
	err := source.readDecoded(ctx, s.Tables[0], s.Span, func(live RowRun) error {
		for at := live.Lo; at < live.Hi; at++ {
			if n, found := slices.BinarySearch(rows.Timestamps[next:], live.Cursor.Values.Timestamps[at]); found {
				out.Append(rows, next, next+n)
				appendAbsentCells(out, rows, next+n, func(j int) bool { return live.Cursor.Versions.Cell(j, at) == block.Absent })
				next += n + 1
			}
		}
		return nil
	})
	out.Append(rows, next, rows.Len())
	return out, err
}

// CountWritten returns the number of rows of the snapshot's only table in which none of Columns is absent.
func (s *Snapshot) CountWritten(ctx context.Context) (n int64, err error) {
	if s.Tables[0] == nil {
		return 0, fault.ErrNoTable
	}
	source := s.reader()
	defer source.Close()
	err = source.readDecoded(ctx, s.Tables[0], s.Span, func(live RowRun) error {
		for at := live.Lo; at < live.Hi; at++ {
			isWritten := true
			for j := range s.Columns {
				isWritten = isWritten && live.Cursor.Versions.Cell(j, at) != block.Absent
			}
			if isWritten {
				n++
			}
		}
		return nil
	})
	return n, err
}

// CoveredBy returns the range from the first to the last row of the snapshot's only table that has a value in Columns
// of the version upTo or older. The range is empty if there is none.
func (s *Snapshot) CoveredBy(ctx context.Context, upTo block.Version) (covered block.Range, err error) {
	if s.Tables[0] == nil {
		return covered, nil
	}
	source := s.reader()
	defer source.Close()
	err = source.readDecoded(ctx, s.Tables[0], s.Span, func(live RowRun) error {
		rows := live.Cursor.Values
		for at := live.Lo; at < live.Hi; at++ {
			for j := range s.Columns {
				if rows.Columns[j].Nulls.Get(at) || live.Cursor.Versions.Cell(j, at).NewerThan(upTo) {
					continue
				}
				if covered.From == covered.To {
					covered.From = rows.Timestamps[at]
				}
				covered.To = rows.Timestamps[at] + 1
				break
			}
		}
		return nil
	})
	return covered, err
}

// appendAbsentCells appends one row of src with only the columns for which isAbsent is
// true. It appends nothing if all of those are NULL.
func appendAbsentCells(dst, src *col.Rows, row int, isAbsent func(column int) bool) {
	gains := false
	for j := range src.Columns {
		gains = gains || isAbsent(j) && !src.Columns[j].Nulls.Get(row)
	}
	if !gains {
		return
	}
	dst.Timestamps = append(dst.Timestamps, src.Timestamps[row])
	for j := range src.Columns {
		if isAbsent(j) {
			dst.Columns[j].Append(&src.Columns[j], row, row+1)
		} else {
			dst.Columns[j].AppendNulls(1)
		}
	}
}

// EmptyLike returns an empty batch with the columns of rows.
func EmptyLike(rows *col.Rows) *col.Rows {
	columns := make([]col.Column, len(rows.Columns))
	for j := range columns {
		columns[j] = rows.Columns[j].Column
	}
	return col.NewRows(columns, 0)
}
