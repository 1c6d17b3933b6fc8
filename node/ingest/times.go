package ingest

import (
	"context"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file handles the timestamps that the text of an INSERT leaves in doubt (calendar.Doubt), or that are
// too far ahead. It runs after the whole statement has been parsed, because a table may have rows in several
// clauses. Other statements skip it.

// DiscardError reports that a statement has discarded some rows for their times, and that all others are
// durable. Sending it again does not help.
type DiscardError struct {
	Stored, Discarded int64  // rows
	Reason            string // of one discarded row
	outOfRange        bool   // that row's error was a fault.ErrOutOfRange
}

// Add counts a discarded row of a table. It calls reason only for the first.
func (e *DiscardError) Add(table string, reason func() string) {
	if e.Discarded == 0 {
		e.Reason = "table " + table + ": " + reason()
	}
	e.Discarded++
}

// Merge adds the discarded rows of a later statement.
func (e *DiscardError) Merge(later *DiscardError) {
	if e.Discarded == 0 {
		e.Reason, e.outOfRange = later.Reason, later.outOfRange
	}
	e.Discarded += later.Discarded
}

// Error returns the reason and the counts.
func (e *DiscardError) Error() string { return e.Unwrap().Error() }

// Unwrap returns the error with its code.
func (e *DiscardError) Unwrap() error {
	text := fmt.Sprintf("%s; rows discarded: %d, rows stored: %d", e.Reason, e.Discarded, e.Stored)
	if e.outOfRange {
		return &sql.Error{Code: errcode.Timestamp, Text: text}
	}
	return &sql.Error{Code: errcode.Value, Text: "Value out of range: " + text}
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

func (d *discards) add(dest *destination, table string, reason func() error) {
	d.Add(table, func() string {
		err := reason()
		d.database, d.outOfRange = dest.db.Name, errors.Is(err, fault.ErrOutOfRange)
		return err.Error()
	})
}

// settleTimes gives the rows with repeated local times their live instants, or removes them from the batches,
// together with the rows that are too far ahead. It counts the removed rows, and those that rounding will replace.
func (w *Writer) settleTimes(
	ctx context.Context, s access.Session, m sql.TimeContext, allLive *bool, work *insertion,
) (lost discards, _ error) {
	doubts := work.rows.Doubts()
	if doubts == nil && !work.hasFuture {
		return lost, nil
	}
	destinationOf := func(b *batch) *destination {
		return work.destination(s.DatabaseOf(work.tableRefs[b.refIndexes[0]].target.TableName))
	}

	// One late row shows that the statement is a backlog, whose rows of an hour ago only look live.
	for n := 0; n < len(work.batches) && work.rows.HasShifts(); n++ {
		b := &work.batches[n]
		*allLive = *allLive && b.isLive(m, destinationOf(b).precision, doubts)
	}

	for n := range work.batches {
		b := &work.batches[n]
		dest := destinationOf(b)
		if work.rows.HasShifts() {
			b.keepRows(work.rows.Memory, func(t *op.TableRows, row int) bool {
				stamp := doubts.Stamp(t.Rows, row)
				if stamp.ShiftSeconds == 0 {
					return true
				}
				if ts, ok := m.LiveTime(stamp, dest.precision); ok && *allLive {
					t.Rows.Timestamps[row] = ts
					return true
				}
				lost.add(dest, t.Table, func() error { return errors.New(stamp.Explain(m.Zone, dest.precision)) })
				return false
			})
			for i := range b.tables {
				if err := w.checkBackfill(ctx, s, dest, &work.tableRefs[b.refIndexes[i]], &b.tables[i]); err != nil {
					return lost, err
				}
			}
		}
		if work.hasFuture {
			work.discardFuture(b, dest, &lost)
		}
		if doubts != nil {
			b.countReplaced(work.rows.Memory, dest, doubts, &lost)
		}
	}
	work.dropEmptyBatches()
	return lost, nil
}

// isLive reports whether every repeated time in b is live.
func (b *batch) isLive(m sql.TimeContext, p col.Precision, doubts sql.Doubts) bool {
	for _, t := range b.tables {
		for row := t.From; row < t.To; row++ {
			if stamp := doubts.Stamp(t.Rows, row); stamp.ShiftSeconds > 0 {
				if _, ok := m.LiveTime(stamp, p); !ok {
					return false
				}
			}
		}
	}
	return true
}

// keepRows cuts the rows for which keep returns false out of b.tables.
func (b *batch) keepRows(memory *alloc.Allocator, keep func(t *op.TableRows, row int) bool) {
	var tables []op.TableRows
	var refIndexes []int
	for i, t := range b.tables {
		continues := false
		for row := t.From; row < t.To; row++ {
			if !keep(&t, row) {
				continues = false
				continue
			}
			if !continues {
				tables, refIndexes = alloc.Append(memory, tables, t), alloc.Append(memory, refIndexes, b.refIndexes[i])
				tables[len(tables)-1].From, continues = row, true
			}
			tables[len(tables)-1].To = row + 1
		}
	}
	b.tables, b.refIndexes = tables, refIndexes
}

// countReplaced counts the rows of b that lose a value to rounding.
func (b *batch) countReplaced(memory *alloc.Allocator, dest *destination, doubts sql.Doubts, lost *discards) {
	log := RoundingLog[struct{}]{Memory: memory}
	columns := map[*col.Rows][]string{}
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
		lost.add(dest, r.Table, func() error { return errors.New(r.Reason(dest.precision)) })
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
