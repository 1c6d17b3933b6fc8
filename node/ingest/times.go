package ingest

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file handles the timestamps that the text of an INSERT leaves in doubt (sql.Doubt). It runs after
// the whole statement has been parsed, because a table may have rows in several clauses. A statement with
// only exact times skips it.

// DiscardError reports that a statement has discarded some rows for their times, and that all others are
// durable. Sending it again does not help.
type DiscardError struct {
	Stored, Discarded int64  // rows
	Reason            string // of one discarded row
}

// Add counts a discarded row of a table. It calls reason only for the first.
func (e *DiscardError) Add(table string, reason func() string) {
	if e.Discarded == 0 {
		e.Reason = "table " + table + ": " + reason()
	}
	e.Discarded++
}

// Error returns the reason and the counts.
func (e *DiscardError) Error() string { return e.Unwrap().Error() }

// Unwrap returns the error with its code.
func (e *DiscardError) Unwrap() error {
	return &sql.Error{Code: errcode.Value, Text: fmt.Sprintf(
		"Value out of range: %s; rows discarded: %d, rows stored: %d", e.Reason, e.Discarded, e.Stored)}
}

// Report returns nil if e has no discarded row. Otherwise it records them for SAMPLES_DISCARDED, and returns e.
func (w *Writer) Report(s access.Session, database string, e DiscardError) error {
	if e.Discarded == 0 {
		return nil
	}
	w.senders.Discarded(s.Sender(database), e.Discarded, e.Reason)
	return new(e)
}

// discards is the result of settleTimes.
type discards struct {
	DiscardError
	database string // of the row in Reason
}

func (d *discards) add(dest *destination, table string, reason func() string) {
	if d.Discarded == 0 {
		d.database = dest.db.Name
	}
	d.Add(table, reason)
}

// NewestTimes is an sql.History for any table. A table that does not exist has no rows.
type NewestTimes func(ctx context.Context, s access.Session, table sql.TableName, from, to int64) ([]int64, error)

// settleTimes decides the repeated local times in the batches, and removes the rows whose time stays
// ambiguous. It counts these rows, and those that rounding will replace.
func (w *Writer) settleTimes(
	ctx context.Context, s access.Session, m sql.TimeContext, newest NewestTimes, work *insertion,
) (lost discards, _ error) {
	doubts := work.rows.Doubts()
	if doubts == nil {
		return lost, nil
	}
	for n := range work.batches {
		b := &work.batches[n]
		dest := work.destination(s.DatabaseOf(work.tableRefs[b.refIndexes[0]].target.TableName))
		if work.rows.HasShifts() {
			readCtx := vnode.WithReadScope(ctx) // the tables of a batch share one read barrier
			settle := func(table string, stamps []sql.Stamp) error {
				return m.Settle(stamps, dest.precision, func(from, to int64) ([]int64, error) {
					return newest(readCtx, s, sql.TableName{Database: dest.db.Name, Name: table}, from, to)
				})
			}
			if err := b.settleShifts(work.rows.Memory, m.Zone, dest, doubts, &lost, settle); err != nil {
				return lost, err
			}
			for i := range b.tables {
				if err := w.checkBackfill(ctx, s, dest, &work.tableRefs[b.refIndexes[i]], &b.tables[i]); err != nil {
					return lost, err
				}
			}
		}
		b.countReplaced(work.rows.Memory, dest, doubts, &lost)
	}
	work.dropEmptyBatches()
	return lost, nil
}

// settleShifts gives each row of b its decided time, and cuts the other rows out of b.tables.
func (b *batch) settleShifts(
	memory *alloc.Allocator, zone *time.Location, dest *destination, doubts sql.Doubts, lost *discards,
	settle func(table string, stamps []sql.Stamp) error,
) error {
	// Clauses with other columns may repeat the same times, which would look like a change of the clocks.
	type sequence struct {
		table string
		rows  *sql.Rows
	}
	sequences := map[sequence][]sql.Stamp{}
	for _, t := range b.tables {
		stamps := sequences[sequence{t.Table, t.Rows}]
		for row := t.From; row < t.To; row++ {
			stamps = alloc.Append(memory, stamps, doubts.Stamp(t.Rows, row))
		}
		alloc.Put(memory, sequences, sequence{t.Table, t.Rows}, stamps)
	}
	for key, stamps := range sequences {
		if err := settle(key.table, stamps); err != nil {
			return err
		}
	}

	var tables []op.TableRows
	var refIndexes []int
	for i, t := range b.tables {
		key := sequence{t.Table, t.Rows}
		stamps := sequences[key]
		sequences[key] = stamps[t.To-t.From:]
		continues := false
		for row := t.From; row < t.To; row++ {
			stamp := stamps[row-t.From]
			if stamp.ShiftSeconds != 0 {
				lost.add(dest, t.Table, func() string { return stamp.Explain(zone, dest.precision) })
				continues = false
				continue
			}
			if !continues {
				tables, refIndexes = alloc.Append(memory, tables, t), alloc.Append(memory, refIndexes, b.refIndexes[i])
				tables[len(tables)-1].From, continues = row, true
			}
			t.Rows.Timestamps[row], tables[len(tables)-1].To = stamp.Time, row+1
		}
	}
	b.tables, b.refIndexes = tables, refIndexes
	return nil
}

// countReplaced counts the rows of b that lose a value to rounding.
func (b *batch) countReplaced(memory *alloc.Allocator, dest *destination, doubts sql.Doubts, lost *discards) {
	log := RoundingLog[struct{}]{Memory: memory}
	columns := map[*sql.Rows][]string{}
	for _, t := range b.tables {
		names, found := columns[t.Rows]
		if !found {
			for i := range t.Rows.Columns {
				names = alloc.Append(memory, names, t.Rows.Columns[i].Name)
			}
			alloc.Put(memory, columns, t.Rows, names)
		}
		log.Begin(t.Table, names)
		for row := t.From; row < t.To; row++ {
			stamp := doubts.Stamp(t.Rows, row)
			log.Add(stamp.Time, stamp.CutNanos, struct{}{})
		}
	}
	for r := range log.Replaced {
		lost.add(dest, r.Table, func() string { return r.Reason(dest.precision) })
	}
}

// dropEmptyBatches removes the batches that have lost all their rows.
func (i *insertion) dropEmptyBatches() {
	moved := make([]int, len(i.batches))
	kept := 0
	for n := range i.batches {
		moved[n] = noBatch
		if len(i.batches[n].tables) > 0 {
			i.batches[kept], i.batches[n] = i.batches[n], i.batches[kept] // a copy would share its buffers in the pool
			moved[n] = kept
			kept++
		}
	}
	i.batches = i.batches[:kept]
	for n := range i.routes {
		if r := &i.routes[n]; r.group != 0 && r.batch != noBatch {
			r.batch = moved[r.batch]
		}
	}
}
