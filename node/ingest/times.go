package ingest

import (
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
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

// settleTimes gives the rows with repeated local times their live instants, or removes them from the batches. It
// counts the removed rows, and those that rounding will replace.
func (w *Writer) settleTimes(
	ctx context.Context, s access.Session, m sql.TimeContext, allLive *bool, work *insertion,
) (lost discards, _ error) {
	doubts := work.rows.Doubts()
	if doubts == nil {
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
			b.settleShifts(work.rows.Memory, doubts, func(table string, stamp sql.Stamp) (int64, bool) {
				if ts, ok := m.LiveTime(stamp, dest.precision); ok && *allLive {
					return ts, true
				}
				lost.add(dest, table, func() string { return stamp.Explain(m.Zone, dest.precision) })
				return 0, false
			})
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

// isLive reports whether every repeated time in b is live.
func (b *batch) isLive(m sql.TimeContext, p sql.Precision, doubts sql.Doubts) bool {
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

// settleShifts calls settle for each row with a repeated or skipped time. It gives the row the resulting time, or
// cuts it out of b.tables.
func (b *batch) settleShifts(memory *alloc.Allocator, doubts sql.Doubts, settle func(table string, stamp sql.Stamp) (int64, bool)) {
	var tables []op.TableRows
	var refIndexes []int
	for i, t := range b.tables {
		continues := false
		for row := t.From; row < t.To; row++ {
			if stamp := doubts.Stamp(t.Rows, row); stamp.ShiftSeconds != 0 {
				ts, ok := settle(t.Table, stamp)
				if !ok {
					continues = false
					continue
				}
				t.Rows.Timestamps[row] = ts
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
