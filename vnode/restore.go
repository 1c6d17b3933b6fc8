package vnode

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file writes the rows of a backup into tables that clients may be using. A cell is the value of
// one column in one row, and it is absent if no live write has set it. The code runs on the leader, in
// the caller's goroutine, and changes the replica only through Write. A version is the HLC timestamp
// and origin cluster of a write.

// Restore writes the cells of tables that are absent here, and creates missing child
// tables. It changes no live value, and a NULL that was written is a live value. A NULL in
// tables is not written, but its row is. Each element of tables must have its own Rows, in
// ascending order of time. Restore is idempotent, and returns the errors of Write and Scan.
// After fault.ErrNoTable the caller should repeat it: a table that is still empty may expire at any time.
//
// Reading the absent cells and then inserting them would overwrite a write that commits
// in between. So Restore first commits an insert without rows, then reads, and then writes
// with the version of that first insert. Every statement before the first insert is visible
// to the read. Every later one has a larger version and wins, here and on every sink.
//
// If a table has Saved versions, its rows get those instead, so that they also lose to earlier writes that a
// pipe has yet to deliver. Its tags then get block.Oldest. Restore removes the versions that a tombstone would hide.
func (v *Vnode) Restore(ctx context.Context, tables []op.TableRows) error {
	empty := slices.Clone(tables)
	for i := range empty {
		empty[i].Rows = scan.EmptyLike(empty[i].Rows)
		if empty[i].Saved != nil {
			empty[i].HLCTime, empty[i].Origin = block.Oldest.HLCTime, block.Oldest.Origin
		}
	}
	reserved, err := v.write(ctx, op.Statement{Op: op.Insert{Tables: empty}})
	if err != nil {
		return err
	}
	for {
		// If a table was altered after the read, a column name may now mean other cells.
		// Each retry follows a concurrent ALTER, and fill fails when ctx ends.
		if err := v.fill(ctx, tables, reserved.Version); !errors.Is(err, fault.ErrSchemaChanged) {
			return err
		}
	}
}

// fill writes the absent cells of existing tables with the given version.
func (v *Vnode) fill(ctx context.Context, tables []op.TableRows, at block.Version) error {
	var cmd op.Insert
	for _, t := range tables {
		rows, schemaHash, err := v.absentCells(ctx, t.Table, t.Rows, t.Saved)
		if err != nil {
			return fmt.Errorf("table %s: %w", t.Table, err)
		}
		if n := rows.Len(); n > 0 {
			// Pipes do not replicate the expiry of rows under KEEP, so a sink may have newer values of these cells.
			piped, _ := v.OutgoingPipes()
			if piped && len(v.position().Expiry.Tombstones.Overlapping(rows.Timestamps[0], rows.Timestamps[n-1])) > 0 {
				return fmt.Errorf("table %s: %w", t.Table, fault.ErrExpiredHere)
			}
			cmd.Tables = append(cmd.Tables, op.TableRows{
				Table:      t.Table,
				Rows:       rows,
				SchemaHash: schemaHash,
				HLCTime:    at.HLCTime,
				Origin:     at.Origin,
				Saved:      t.Saved,
				SkipNulls:  true,
			})
		}
	}

	if len(cmd.Tables) == 0 {
		return nil
	}
	_, err := v.Write(ctx, op.Statement{Op: cmd})
	return err
}

// absentCells returns rows with NULL in place of every cell that the table has, and without
// the existing rows that would gain nothing. The result is valid for the returned schema hash.
// It removes the timestamps of deleted and expired rows from saved.
func (v *Vnode) absentCells(
	ctx context.Context, table string, rows *col.Rows, saved map[int64]block.Version,
) (out *col.Rows, schemaHash catalog.SchemaHash, err error) {
	times := rows.Timestamps
	if len(times) == 0 {
		return rows, schemaHash, nil
	}
	if !slices.IsSorted(times) {
		return nil, schemaHash, fmt.Errorf("%w: rows are not sorted by timestamp", fault.ErrBadStatement)
	}

	var names []string
	for j := range rows.Columns {
		names = append(names, rows.Columns[j].Name)
	}
	err = v.WithRepair(ctx, func(ctx context.Context, st *apply.LiveView) error {
		t := st.Catalog().Table(table)
		if t == nil {
			return fmt.Errorf("%w: %s", fault.ErrNoTable, table)
		}

		span := block.Range{From: times[0], To: times[len(times)-1] + 1}
		in, err := st.OpenQuery(&scan.Query{Name: table, Tables: []*catalog.Table{t}, Columns: names, Range: span})
		if err != nil {
			return err
		}
		defer in.View.Close()
		schemaHash = in.Schema.Hash()

		deleted, expired := catalog.RangeTombstonesOf(in.View.Records, t.Series), st.Applied().Expiry.Tombstones
		for _, ts := range times {
			if len(deleted.Overlapping(ts, ts))+len(expired.Overlapping(ts, ts)) > 0 {
				delete(saved, ts)
			}
		}

		out, err = in.SubtractFrom(ctx, rows)
		return err
	})
	return out, schemaHash, err
}
