package ingest

import (
	"context"
	"fmt"
	"iter"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file writes typed rows, for protocols that are not SQL. It differs from an INSERT only in
// how it reads its input: admission, rights, routing, retries and deduplication are the same. The
// input belongs to the caller.

// TableRows holds rows for one table. Names are used as given, like names in backticks in SQL.
//
// A value must be NULL or have exactly the type of its column or tag. A FLOAT must be rounded to
// 32 bits, and a TIMESTAMP must be in the precision of the database.
type TableRows struct {
	Table string

	// If SuperTable is set, a missing table is created as its child. It gets TagValues[i] for the
	// tag TagNames[i], and NULL for all other tags. An existing table must be a child of
	// SuperTable, and keeps its tags, except that a series regains what it has lost to DROP TAG.
	SuperTable string
	TagNames   []string
	TagValues  []col.Value
	TTLDays    uint32 // of a table that is created
	// TagsOmitted saves the cost of the tags of a child table that should exist. Such a write is not
	// retried: if a table is missing, altered or moved, the caller must try again with the tags.
	TagsOmitted bool
	// Handle is zero, or a result of looking up Table on this host. With TagsOmitted and Rows, it sends the
	// rows directly to their batch. A PartialError does not list such a table.
	Handle Handle

	// Columns names the values of a row, and must include the timestamp column. If it is empty,
	// a row has all columns in table order.
	Columns []string
	// Values holds one or more rows, one after another.
	Values []col.Value

	// If Rows is set, its rows [From, To) replace Columns and Values. Several tables may share it.
	// It is not copied, so it must not be modified after an error. Only the leader validates it.
	// It requires WriteAll.
	Rows     *col.Rows
	From, To int
}

// A Handle is a table that was found on this host, and may be stale. It has all that a write needs to route the table's
// rows. Reading that from the table and from its name would take two cache misses.
type Handle struct {
	table  *catalog.Table
	stable *catalog.Stable // of table
	key    meta.ShardKey
}

// NewHandle returns the handle of t, whose name has the given key.
func NewHandle(t *catalog.Table, key meta.ShardKey) Handle { return Handle{t, t.Stable, key} }

// MaxWriteBytes bounds the size of one write; see TableRows.Bytes. It is the limit of an SQL statement.
const MaxWriteBytes = sql.MaxStatement

// Bytes returns the size of t without t.Rows, which is close to its length in an INSERT.
func (t *TableRows) Bytes() int {
	n := len(t.Table) + len(t.SuperTable)
	n += sizeOfNames(t.TagNames) + sizeOfValues(t.TagValues)
	return n + sizeOfNames(t.Columns) + sizeOfValues(t.Values)
}

const valueBytes = 8

func sizeOfNames(names []string) (n int) {
	for _, name := range names {
		n += len(name) + len(",")
	}
	return n
}

func sizeOfValues(values []col.Value) (n int) {
	for i := range values {
		n += valueBytes + len(values[i].Text)
	}
	return n
}

// Write stores rows in tables of a database, and returns the number of rows. A table may appear
// more than once. Write creates no super table and adds no column. It does not modify its
// arguments, and the caller may reuse them after it returns.
//
// Write waits for memory and for leaders for up to Config.MaxWait. Its errors have the codes of the
// equivalent INSERT. If a right is missing or a value does not fit its column, nothing is stored.
// A leader may still refuse its batch, for example for a timestamp beyond KEEP. If other batches
// were stored, the error is a *PartialError. outcome.MayHaveTakenEffect reports an unknown outcome.
func (w *Writer) Write(ctx context.Context, s access.Session, database string, tables []TableRows) (int64, error) {
	bytes := 0
	for i := range tables {
		bytes += tables[i].Bytes()
	}
	return w.WriteAll(ctx, s, database, bytes, func(yield func(*TableRows) bool) {
		for i := range tables {
			if !yield(&tables[i]) {
				return
			}
		}
	})
}

// WriteAll is like Write for a caller that has no list, and knows the size of its rows. tables must
// yield the same sequence each time, and may reuse one TableRows for all its elements.
func (w *Writer) WriteAll(ctx context.Context, s access.Session, database string, bytes int, tables iter.Seq[*TableRows]) (int64, error) {
	if err := sql.CheckDatabaseName(database); err != nil {
		return 0, err
	}
	if bytes > MaxWriteBytes {
		return 0, fmt.Errorf("%w: the rows exceed %d KiB: send them in several requests", fault.ErrTooLarge, MaxWriteBytes>>10)
	}

	s.Database = database
	ctx, cancel := context.WithTimeoutCause(ctx, w.maxWait, outcome.ErrWaitTimeout)
	defer cancel()

	// Records must not wait for the memory or the calls of an account, because the writes that hold those wait for the records.
	if !s.WritesRecords {
		ctx = rpc.WithWriter(ctx, w.cluster.View(), s.User, s.TokenID)
		leave, err := access.Enter(ctx, w.statements, s, InsertCost(bytes), "statements (statementMemory)")
		if err != nil {
			return 0, err
		}
		defer leave()
	}

	return w.run(ctx, s, bytes, func(work *insertion) (err error) {
		var target typedTarget
		n := 0 // counts the tableRefs
		for t := range tables {
			switch {
			case t.TagsOmitted && work.isRetry:
				return fault.ErrSchemaChanged
			case t.isResolved():
				err = w.appendResolved(ctx, &s, &target, t, work)
			default:
				target.set(t)
				err = w.copyTable(ctx, s, &target, t, work, n)
				n++
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// isResolved reports whether t.Handle supplies all that resolve would look up.
func (t *TableRows) isResolved() bool {
	return t.TagsOmitted && t.Rows != nil && t.Handle.stable != nil && t.Handle.stable.Name == t.SuperTable
}

// appendResolved appends the rows of a resolved table to their batch. If the handle is stale, the leader
// looks the name up, and refuses a table with another schema.
func (w *Writer) appendResolved(ctx context.Context, s *access.Session, target *typedTarget, from *TableRows, work *insertion) (err error) {
	t := op.TableRows{
		Table:      from.Table,
		Handle:     from.Handle.table,
		SchemaHash: from.Handle.stable.Schema().Hash(),
		Rows:       from.Rows,
		From:       from.From,
		To:         from.To,
	}

	// All tables of the write are in one database. Usually the account's rights are the same for all of them.
	dest := work.destination(s.Database)
	if dest == nil || !dest.allowed || dest.db.MaxBackfill != 0 {
		target.set(from)
		if dest, err = w.locate(ctx, *s, target, &target.Target, work); err != nil {
			return err
		}
		ref := tableRef{target: tableTarget{target.Table, from.SuperTable}}
		if err := w.checkBackfill(ctx, *s, dest, &ref, &t); err != nil {
			return err
		}
	}

	if err := work.checkFuture(dest, &t); err != nil {
		return err
	}
	work.appendToBatch(w.routeOf(work, dest, from.Handle.key), &t)
	return nil
}

// checkNames checks the names as the parser does for an INSERT, before they reach a leader or the audit log.
func (t *TableRows) checkNames() error {
	err := sql.CheckTableName(t.Table)
	needsSuperTable := t.SuperTable != "" || len(t.TagNames)+len(t.TagValues) > 0
	if err == nil && needsSuperTable {
		err = sql.CheckTableName(t.SuperTable)
	}
	return err
}

// typedTarget is the current table of a Write, in the form that an INSERT has.
type typedTarget struct {
	sql.Target
	using sql.Using // the memory of Target.Using
}

// String describes the write in a permission error and in the audit log.
func (t *typedTarget) String() string { return "write into " + t.Table.String() }

// set makes rows.Table the current table.
func (t *typedTarget) set(rows *TableRows) {
	t.Table.Name, t.Using = rows.Table, nil
	if rows.SuperTable != "" {
		t.using.Table.Name, t.Using = rows.SuperTable, &t.using
	}
}

// copyTable validates the nth table of a Write, and copies its rows into their batch.
func (w *Writer) copyTable(ctx context.Context, s access.Session, target *typedTarget, from *TableRows, work *insertion, n int) error {
	if err := from.checkNames(); err != nil {
		return err
	}
	dest, r, err := w.resolve(ctx, s, target, &target.Target, work, n)
	if err != nil {
		return err
	}

	ref := &work.tableRefs[n]
	schema := &ref.schema
	t := op.TableRows{Table: from.Table, SchemaHash: schema.Hash, Rows: from.Rows, From: from.From, To: from.To}
	if t.Rows == nil {
		work.rows.Finder = schema.Finder()
		if t.Rows, t.From, err = work.rows.AppendTyped(schema.Columns, from.Columns, from.Values); err != nil {
			return err
		}
		t.To = t.Rows.Len()
	}
	if err := w.checkBackfill(ctx, s, dest, ref, &t); err != nil {
		return err
	}
	if err := work.checkFuture(dest, &t); err != nil {
		ref.stale = notStale // a newer schema would not help
		return err
	}

	if from.SuperTable != "" && !from.TagsOmitted {
		first := work.reserve(work.rows.Memory, len(schema.Tags))
		if work.tags, err = sql.AppendTypedTags(work.tags, schema.Tags, from.TagNames, from.TagValues); err != nil {
			return err
		}
		t.Using = work.using(from.SuperTable, first)
		t.Using.TTLDays = from.TTLDays
	}

	work.add(r, t, n)
	return nil
}
