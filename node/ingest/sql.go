package ingest

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file reads the rows of an SQL INSERT. The text is parsed one table at a time, directly into
// columns, because the table's schema determines the type of each value. No row is written until
// the whole statement has been parsed. All state belongs to the calling goroutine.
//
// The rows are collected in an insertion, which has a batch for each vgroup. Writer.run sends the
// batches. If it must retry, after a schema change or a split, the text is parsed again.

// Insert runs an INSERT that has not been read yet, and returns the number of rows stored. It
// evaluates time expressions such as NOW with m. The caller must have reserved InsertCost bytes of
// memory for the statement, and ctx must bound the wait for leaders.
//
// If only some tables were stored, the error is a *PartialError. If all rows were stored except
// some whose time is ambiguous, too fine or too far ahead, it is a *DiscardError.
func (w *Writer) Insert(ctx context.Context, s access.Session, q *sql.Insert, m sql.TimeContext) (int64, error) {
	m.Reading = sql.ReadLive
	allLive := true   // kept across attempts, because a later one lacks the tables that are stored
	consumed := false // an Insert can be read only once
	sent := 0         // attempts that have reached the leaders
	var lost discards
	rows, err := w.run(ctx, s, len(q.String()), func(work *insertion) error {
		if consumed {
			parsed, err := sql.Parse(q.String())
			if err != nil {
				return err
			}
			q, _ = parsed.(*sql.Insert)
		}
		consumed = true
		if err := w.readAll(ctx, s, q, m, work); err != nil {
			return err
		}
		found, err := w.settleTimes(ctx, s, m, &allLive, work)
		if err != nil {
			return err
		}
		if sent == 0 { // a later attempt lacks the tables that are stored
			lost = found
		}
		work.deriveIDs(ctx, sent)
		sent++
		return nil
	})
	if err != nil {
		w.senders.Failed(s.Sender(s.DatabaseOf(q.Target().Table)), err)
		return rows, err
	}
	lost.Stored = rows
	return rows, w.Report(s, lost.database, lost.DiscardError)
}

// readAll parses the rows of all tables in the statement.
func (w *Writer) readAll(ctx context.Context, s access.Session, q *sql.Insert, m sql.TimeContext, work *insertion) error {
	for n := 0; q.Next(); n++ {
		if err := w.readTable(ctx, s, q, m, work, n); err != nil {
			return err
		}
	}
	return q.Err()
}

// readTable parses the rows of the statement's current table, which has index n.
func (w *Writer) readTable(ctx context.Context, s access.Session, q *sql.Insert, m sql.TimeContext, work *insertion, n int) error {
	target := q.Target()
	to, r, err := w.resolve(ctx, s, q, target, work, n)
	if err != nil {
		return err
	}

	p := &work.tableRefs[n]
	q.SetTags(p.schema.Tags)
	work.rows.Finder = p.schema.Finder()
	t := op.TableRows{Table: target.Table.Name, SchemaHash: p.schema.Hash}
	if t.Rows, t.From, err = q.Read(p.schema.Columns, m, to.precision, &work.rows); err != nil {
		return err
	}
	t.To = t.Rows.Len()
	work.hasFuture = work.hasFuture || work.checkFuture(to, &t) != nil
	if !work.rows.HasShifts() { // otherwise settleTimes checks the decided times
		if err := w.checkBackfill(ctx, s, to, p, &t); err != nil {
			return err
		}
	}

	if u := target.Using; u != nil {
		if err := u.CheckDatabase(to.db.Name, target.Table); err != nil {
			return err
		}
		first := work.reserve(work.rows.Memory, len(p.schema.Tags))
		if work.tags, err = m.AppendTagValues(work.tags, u, p.schema.Tags, to.precision); err != nil {
			return err
		}
		t.Using = work.using(u.Table.Name, first)
		t.Using.TTLDays = u.TTLDays
	}

	work.add(r, t, n)
	return nil
}
