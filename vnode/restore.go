package vnode

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Restore writes the cells of tables that are absent here, and creates missing child
// tables. It changes no live value, and a NULL that was written is a live value. A NULL in
// tables is not written, but its row is. Each element of tables must have its own Rows, in
// ascending order of time. Restore is idempotent, and returns the errors of Write and Scan.
//
// Reading the absent cells and then inserting them would overwrite a write that commits
// in between. So Restore first commits an insert without rows, then reads, and then writes
// with the version of that first insert. Every statement before the first insert is visible
// to the read. Every later one has a larger version and wins, here and on every sink.
func (v *Vnode) Restore(ctx context.Context, tables []TableRows) error {
	empty := slices.Clone(tables)
	for i := range empty {
		empty[i].Rows = emptyLike(empty[i].Rows)
	}
	reserved, err := v.write(ctx, Statement{Op: Insert{Tables: empty}})
	if err != nil {
		return err
	}
	for {
		// If a table was altered after the read, a column name may now mean other cells.
		// Each retry follows a concurrent ALTER, and fill fails when ctx ends.
		if err := v.fill(ctx, tables, reserved.version); !errors.Is(err, ErrSchemaChanged) {
			return err
		}
	}
}

// fill writes the absent cells of existing tables with the given version.
func (v *Vnode) fill(ctx context.Context, tables []TableRows, at version) error {
	var op Insert
	for _, t := range tables {
		rows, schemaHash, err := v.absentCells(ctx, t.Table, t.Rows)
		if err != nil {
			return fmt.Errorf("table %s: %w", t.Table, err)
		}
		if n := rows.Len(); n > 0 {
			// An expiry is not shipped, so a sink may have newer values of these cells.
			if piped, _ := v.Piped(); piped && len(v.position().horizon.expired.overlapping(rows.Timestamps[0], rows.Timestamps[n-1])) > 0 {
				return fmt.Errorf("table %s: %w", t.Table, ErrExpiredHere)
			}
			op.Tables = append(op.Tables, TableRows{Table: t.Table, Rows: rows, SchemaHash: schemaHash, HLCTime: at.hlcTime, Origin: at.origin, skipNulls: true})
		}
	}
	if len(op.Tables) == 0 {
		return nil
	}
	_, err := v.Write(ctx, Statement{Op: op})
	return err
}

// absentCells returns rows with NULL in place of every cell that the table has, and without
// the existing rows that would gain nothing. The result is valid for the returned schema hash.
func (v *Vnode) absentCells(ctx context.Context, table string, rows *sql.Rows) (out *sql.Rows, schemaHash SchemaHash, err error) {
	times := rows.Timestamps
	if len(times) == 0 {
		return rows, schemaHash, nil
	}
	if !slices.IsSorted(times) {
		return nil, schemaHash, fmt.Errorf("%w: rows are not sorted by timestamp", ErrBadStatement)
	}
	var names []string
	for j := range rows.Columns {
		names = append(names, rows.Columns[j].Name)
	}
	err = v.WithRepair(ctx, func(ctx context.Context, st *View) error {
		in, err := st.read(table, 0, nil, names, Range{From: times[0], To: times[len(times)-1] + 1})
		if err != nil {
			return err
		}
		defer in.view.Close()
		schemaHash = in.schema.Hash()
		out, err = in.subtractFrom(ctx, rows)
		return err
	})
	return out, schemaHash, err
}

// subtractFrom returns rows without the cells that are already stored.
// The snapshot must have the columns of rows.
func (in *querySnapshot) subtractFrom(ctx context.Context, rows *sql.Rows) (*sql.Rows, error) {
	if len(in.tables) != 1 {
		return nil, ErrNoTable // a super table has taken the name
	}
	source := in.reader()
	defer source.close()
	out, next := emptyLike(rows), 0
	err := source.readDecoded(ctx, in.tables[0], in.span, func(live run) error {
		for at := live.lo; at < live.hi; at++ {
			if n, found := slices.BinarySearch(rows.Timestamps[next:], live.block.rows.Timestamps[at]); found {
				out.Append(rows, next, next+n)
				appendAbsentCells(out, rows, next+n, func(j int) bool { return live.block.versions.cell(j, at) == absent })
				next += n + 1
			}
		}
		return nil
	})
	out.Append(rows, next, rows.Len())
	return out, err
}

// appendAbsentCells appends one row of src with only the columns for which isAbsent is
// true. It appends nothing if all of those are NULL.
func appendAbsentCells(dst, src *sql.Rows, row int, isAbsent func(column int) bool) {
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

// emptyLike returns an empty batch with the columns of rows.
func emptyLike(rows *sql.Rows) *sql.Rows {
	columns := make([]sql.Column, len(rows.Columns))
	for j := range columns {
		columns[j] = rows.Columns[j].Column
	}
	return sql.NewRows(columns, 0)
}
