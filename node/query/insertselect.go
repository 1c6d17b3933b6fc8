package query

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file runs INSERT ... SELECT as a series of ordinary writes. The statement is not atomic. Nor is it
// idempotent if it reads its target: a repetition sees the rows that a failed attempt has written.
// Such a statement therefore checks all its rows before it writes one.

// insertResult writes all pages of result to the table of q, and turns result into their row count.
func (s *selection) insertResult(ctx context.Context, q *sql.InsertSelect, result *Result) error {
	w, err := s.newResultWriter(ctx, q, result)
	if err != nil {
		return err
	}
	page, err := w.firstRows(ctx, q.Query, result)
	for err == nil {
		if err = w.write(ctx, page); err != nil || result.next == nil {
			break
		}
		err, page = result.fill(ctx), result.page
	}
	result.Columns, result.Rows, result.Affected = nil, 0, w.written
	if err != nil && w.written > 0 {
		coded := outcome.Coded(route.UnknownIfPartial(true, err))
		coded.Text += fmt.Sprintf("; %d rows had already been inserted, and remain", w.written)
		return coded
	}
	return err
}

// resultWriter converts the rows of a query and writes them to one table.
type resultWriter struct {
	*selection
	table     sql.TableName
	names     []string
	schema    []col.Column // all columns of the table
	columns   []col.Column // the target of each column of the query
	key       int          // the column of the query that has the timestamps
	precision col.Precision

	readsTarget bool // the only page has all rows
	times       distinctTimes
	written     int64
}

func (s *selection) newResultWriter(ctx context.Context, q *sql.InsertSelect, result *Result) (*resultWriter, error) {
	ctx, cancel := s.WithMaxWait(ctx)
	defer cancel()

	db, err := s.router.Database(ctx, s.session.DatabaseOf(q.Table))
	if err != nil {
		return nil, err
	}
	schema, err := s.router.FetchSchema(ctx, db, route.ShardOf(q.Table.Name, db.Groups), q.Table.Name)
	if err != nil {
		return nil, err
	}
	if schema.Super {
		return nil, sql.Unsupported("INSERT ... SELECT into a super table")
	}

	w := &resultWriter{
		selection: s,
		table:     sql.TableName{Database: db.Name, Name: q.Table.Name},
		names:     q.Columns,
		precision: db.Options.TimeUnit(),
		schema:    schema.Columns,
		times:     distinctTimes{memory: result.memory, precision: result.Precision},
	}
	if w.precision != result.Precision {
		return nil, sql.Unsupported("INSERT ... SELECT between different precisions")
	}

	all := make([]string, len(schema.Columns))
	for i, c := range schema.Columns {
		all[i] = c.Name
	}
	if len(w.names) == 0 { // named explicitly, so that a concurrent ALTER cannot shift the values
		w.names = all
	}
	returned := len(result.Columns)
	if s.unchecked != nil {
		returned--
	}
	if len(w.names) != returned {
		return nil, &sql.Error{Code: errcode.ColumnCount, Text: fmt.Sprintf(
			"Illegal number of columns: the query returns %d for the %d of %s", returned, len(w.names), q.Table.Name)}
	}

	for _, name := range w.names {
		i := slices.Index(all, name)
		if i < 0 {
			return nil, &sql.Error{Code: errcode.ColumnName, Text: "Invalid column name: " + name + sql.SuggestName(name, all)}
		}
		w.columns = append(w.columns, schema.Columns[i])
	}
	w.key = slices.Index(w.names, all[0])
	if w.key < 0 {
		return nil, &sql.Error{Code: errcode.ColumnName, Text: "Invalid column name: the columns must include the timestamp, " + all[0]}
	}
	return w, nil
}

// firstRows returns the rows to write first. If the query reads the target, these are all its rows,
// because its later pages would otherwise see what the statement has written.
func (w *resultWriter) firstRows(ctx context.Context, q *sql.Select, result *Result) (*exec.Batch, error) {
	waitCtx, cancel := w.WithMaxWait(ctx)
	defer cancel()
	super, _, err := w.router.CurrentSuperTable(waitCtx, w.table.Database, w.table.Name)
	isTarget := func(t sql.TableName) bool {
		inDatabase := w.session.DatabaseOf(t) == w.table.Database || slices.Contains(w.matches[t], w.table.Database)
		return inDatabase && (t.Name == w.table.Name || t.Name == super)
	}
	w.readsTarget = slices.ContainsFunc(q.Tables(), isTarget)
	if err != nil || !w.readsTarget || result.next == nil {
		return result.page, err
	}

	all := exec.NewBatch(result.memory, route.Declarations(result.Columns))
	for {
		exec.Append(all, result.page, 0, result.Rows)
		if result.next == nil {
			return all, nil
		}
		if err := result.fill(ctx); err != nil {
			return nil, err
		}
	}
}

// insertBatchBytes is the size of the values in one write. With the column names and one more row,
// it stays below ingest.MaxWriteBytes.
const insertBatchBytes = ingest.MaxWriteBytes / 4

// A timedRow is a row of a page, with its timestamp in the target.
type timedRow struct {
	index int
	ts    int64
}

// write checks and writes the rows of b.
func (w *resultWriter) write(ctx context.Context, b *exec.Batch) (err error) {
	defer alloc.Recover(&err)
	m := w.env.Memory.Fork(ctx)
	defer m.Release()

	rows, err := w.timedRows(m, b)
	if err != nil || len(rows) == 0 {
		return err
	}
	if w.unchecked != nil {
		if err := w.checkCasts(b, rows); err != nil {
			return err
		}
	}
	times := alloc.Make[int64](w.times.memory, len(rows))
	for i, row := range rows {
		times[i] = row.ts
	}
	if err := w.times.add(times); err != nil {
		return err
	}

	if w.readsTarget {
		if err := w.eachBatch(m, b, rows, func(values []col.Value) error { return w.checkValues(ctx, values) }); err != nil {
			return err
		}
		moveExtremesFirst(rows) // only the leader knows which times it accepts, and it refuses a whole batch
	}
	return w.eachBatch(m, b, rows, func(values []col.Value) error {
		cpu.Release(ctx)
		tables := []ingest.TableRows{{Table: w.table.Name, Columns: w.names, Values: values}}
		n, err := w.writer.Write(ctx, w.session, w.table.Database, tables)
		if err == nil {
			w.written += n
		}
		return err
	})
}

// moveExtremesFirst moves the oldest and the newest row to the front.
func moveExtremesFirst(rows []timedRow) {
	slices.SortFunc(rows, func(a, b timedRow) int { return cmp.Compare(a.ts, b.ts) })
	newest := rows[len(rows)-1]
	copy(rows[1:], rows)
	rows[0] = newest
}

// checkValues returns the error that a write would return for a value that does not fit its column.
func (w *resultWriter) checkValues(ctx context.Context, values []col.Value) error {
	m := w.env.Memory.Fork(ctx)
	defer m.Release()
	_, _, err := (&sql.Batches{Memory: m}).AppendTyped(w.schema, w.names, values)
	return err
}

// eachBatch converts rows of b, and calls visit with the values of each write. The first write has at least two
// rows, if there are as many. visit must not keep its argument.
func (w *resultWriter) eachBatch(m *alloc.Allocator, b *exec.Batch, rows []timedRow, visit func([]col.Value) error) error {
	var values []col.Value
	bytes := 0
	for n, row := range rows {
		for i, c := range w.columns {
			v := col.Value{Type: col.TypeTimestamp, Int: row.ts}
			if i != w.key {
				var err error
				if v, err = w.convert(b.Columns[i].Value(row.index), c); err != nil {
					return err
				}
			}
			values = alloc.Append(m, values, v)
			bytes += 8 + len(v.Text)
		}

		if isFull := bytes >= insertBatchBytes && n > 0; isFull || n == len(rows)-1 {
			if err := visit(values); err != nil {
				return err
			}
			values, bytes = values[:0], 0
		}
	}
	alloc.Drop(m, values)
	return nil
}

// timedRows returns the rows of b with their timestamps.
func (w *resultWriter) timedRows(m *alloc.Allocator, b *exec.Batch) ([]timedRow, error) {
	keys := &b.Columns[w.key]
	rows := alloc.Make[timedRow](m, b.Rows)
	for i := range rows {
		v, err := w.convert(keys.Value(i), w.schema[0])
		if err != nil {
			return nil, err
		}
		if v.IsNull() {
			return nil, &sql.Error{Code: errcode.ValueType, Text: "Invalid value type: the timestamp cannot be NULL"}
		}
		rows[i] = timedRow{i, v.Int}
	}
	return rows, nil
}

// maxNumberTextBytes is long enough for any number as text.
const maxNumberTextBytes = 1024

// convert converts v by the rules of INSERT ... VALUES. Unlike CAST, they refuse a value that does
// not fit its column.
func (w *resultWriter) convert(v col.Value, to col.Column) (col.Value, error) {
	switch {
	case v.IsNull() || v.Type == to.Type:
		return v, nil
	case v.Type.Storage() == col.StoreBytes:
		v.Type = col.TypeVarchar
	case to.Type.Storage() == col.StoreBytes:
		v = expr.Convert(&w.env, v, varchar("", maxNumberTextBytes))
	case v.Type.Storage() == col.StoreFloats && to.Type.Integer() && math.Abs(v.Float) >= 1<<53:
		return v, &sql.Error{Code: errcode.Value, Text: fmt.Sprintf("Value out of range: the %s %.0f may have lost its last digits: "+
			"write CAST(... AS %s) around it, which keeps a sum of integers exact (%s)", v.Type, v.Float, to.Type, to.Name)}
	case v.Type.Storage() == col.StoreFloats:
		v.Type = col.TypeDouble
	case v.Type != col.TypeUBigInt || v.Int >= 0:
		v.Type = col.TypeBigInt
	}
	return w.env.Time.Scalar(&sql.Literal{Value: v}, to, w.precision)
}
