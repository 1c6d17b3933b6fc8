package query

import (
	"context"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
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

// insertResult writes all pages of result to the table of q, and turns result into their row count.
func (s *selection) insertResult(ctx context.Context, q *sql.InsertSelect, result *Result) error {
	w, err := s.newResultWriter(ctx, q, result)
	if err != nil {
		return err
	}
	page := result.page
	if result.next != nil {
		page, err = w.firstRows(ctx, q.Query, result)
	}
	for err == nil {
		if err = w.write(ctx, page); err != nil || result.next == nil {
			break
		}
		err, page = result.fill(ctx), result.page
	}
	result.Columns, result.Rows, result.Affected = nil, 0, w.written
	if err == nil {
		return w.reportDiscarded()
	}
	if w.written > 0 {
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
	columns   []sql.Column // the target of each column of the query
	precision sql.Precision
	written   int64

	// If the query gives the timestamps as text, textKey is that column, and otherwise -1.
	textKey   int
	discarded ingest.DiscardError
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
		textKey:   -1,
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
	if len(w.names) != len(result.Columns) {
		return nil, &sql.Error{Code: errcode.ColumnCount, Text: fmt.Sprintf(
			"Illegal number of columns: the query returns %d for the %d of %s", len(result.Columns), len(w.names), q.Table.Name)}
	}

	for _, name := range w.names {
		i := slices.Index(all, name)
		if i < 0 {
			return nil, &sql.Error{Code: errcode.ColumnName, Text: "Invalid column name: " + name + sql.SuggestName(name, all)}
		}
		if i == 0 && result.Columns[len(w.columns)].Type.Storage() == sql.StoreBytes {
			w.textKey = len(w.columns)
		}
		w.columns = append(w.columns, schema.Columns[i])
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
	if err != nil || !slices.ContainsFunc(q.Tables(), isTarget) {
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

// write writes the rows of b.
func (w *resultWriter) write(ctx context.Context, b *exec.Batch) (err error) {
	defer alloc.Recover(&err)
	m := w.env.Memory.Fork(ctx)
	defer m.Release()
	rows, bytes := []ingest.TableRows{{Table: w.table.Name, Columns: w.names}}, 0
	stamps, err := w.settleTimes(ctx, m, b)
	if err != nil {
		return err
	}
	for row := range b.Rows {
		for i, c := range w.columns {
			if row < len(stamps) && stamps[row].ShiftSeconds != 0 {
				break
			}
			v, err := w.convert(b.Columns[i].Value(row), c)
			if err != nil {
				return err
			}
			if i == w.textKey && row < len(stamps) {
				v.Int = stamps[row].Time
			}
			rows[0].Values = alloc.Append(m, rows[0].Values, v)
			bytes += 8 + len(v.Text)
		}
		if bytes == 0 || bytes < insertBatchBytes && row < b.Rows-1 {
			continue
		}
		cpu.Release(ctx)
		n, err := w.writer.Write(ctx, w.session, w.table.Database, rows)
		if err != nil {
			return err
		}
		w.written, rows[0].Values, bytes = w.written+n, rows[0].Values[:0], 0
	}
	return nil
}

// settleTimes applies the rules of INSERT ... VALUES to the timestamps of one page, if they are texts. It returns
// a stamp for each row before the first invalid time, which convert reports. A stamp with a shift is discarded.
func (w *resultWriter) settleTimes(ctx context.Context, m *alloc.Allocator, b *exec.Batch) (stamps []sql.Stamp, _ error) {
	if w.textKey < 0 {
		return nil, nil
	}
	for row := range b.Rows {
		stamp, err := sql.ParseStamp(b.Columns[w.textKey].Value(row).Text, w.env.Time.Zone, w.precision)
		if err != nil {
			break
		}
		stamps = alloc.Append(m, stamps, stamp)
	}
	history := func(from, to int64) ([]int64, error) {
		cpu.Release(ctx) // the query needs a slot of its own
		return w.NewestTimes(ctx, w.session, w.table, from, to)
	}
	if err := w.env.Time.Settle(stamps, w.precision, history); err != nil {
		return nil, err
	}

	log := ingest.RoundingLog[struct{}]{Memory: m}
	log.Begin(w.table.Name, slices.Delete(slices.Clone(w.names), w.textKey, w.textKey+1))
	for _, stamp := range stamps {
		if stamp.ShiftSeconds != 0 {
			w.discarded.Add(w.table.Name, func() string { return stamp.Explain(w.env.Time.Zone, w.precision) })
		} else {
			log.Add(stamp.Time, stamp.CutNanos, struct{}{})
		}
	}
	for r := range log.Replaced {
		w.discarded.Add(r.Table, func() string { return r.Reason(w.precision) })
	}
	return stamps, nil
}

// reportDiscarded returns nil unless the statement has discarded rows.
func (w *resultWriter) reportDiscarded() error {
	w.discarded.Stored = w.written
	return w.writer.Report(w.session, w.table.Database, w.discarded)
}

// maxNumberTextBytes is long enough for any number as text.
const maxNumberTextBytes = 1024

// convert converts v by the rules of INSERT ... VALUES. Unlike CAST, they refuse a value that does
// not fit its column.
func (w *resultWriter) convert(v sql.Value, to sql.Column) (sql.Value, error) {
	switch {
	case v.IsNull() || v.Type == to.Type:
		return v, nil
	case v.Type.Storage() == sql.StoreBytes:
		v.Type = sql.TypeVarchar
	case to.Type.Storage() == sql.StoreBytes:
		v = expr.Convert(&w.env, v, varchar("", maxNumberTextBytes))
	case v.Type.Storage() == sql.StoreFloats:
		v.Type = sql.TypeDouble
	case v.Type != sql.TypeUBigInt || v.Int >= 0:
		v.Type = sql.TypeBigInt
	}
	return w.env.Time.Scalar(&sql.Literal{Value: v}, to, w.precision)
}
