package csvfile

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file lets a dry run count the stored values that the import would change. The rule is that of the change log:
// a value that is not NULL is replaced by a different one, or by NULL. It sends only SELECT statements.

const (
	maxForecastBytes  = 32 << 20 // of one batch
	forecastCellBytes = 160      // of an entry in a map, without its text
	tablesPerQuery    = 1000
)

// A forecast collects the cells of a file in batches, and compares each batch with the stored rows.
// A cell that the file repeats in another batch is counted again.
type forecast struct {
	*importer
	changed  int64
	isDenied bool // the account may not read the table; no more cells are collected

	tables map[string]*pendingCells // the current batch, by the name of a child table; "" stands for Job.Table
	bytes  int
}

// pendingCells are the cells of one table in a batch.
type pendingCells struct {
	values      map[cellKey]col.Value
	first, last int64 // the range of their timestamps
}

type cellKey struct {
	time   int64
	column string
}

// wanted reports whether the codec must add its cells. f may be nil.
func (f *forecast) wanted() bool { return f != nil && !f.isDenied }

// add adds a cell to the batch. It replaces that of an earlier line.
func (f *forecast) add(table string, at cellKey, v col.Value) {
	t := f.tables[table]
	if t == nil {
		t = &pendingCells{values: map[cellKey]col.Value{}, first: at.time, last: at.time}
		f.tables[table] = t
	}
	v.Text = strings.Clone(v.Text) // it would keep its whole line in memory
	t.values[at] = v
	t.first = min(t.first, at.time)
	t.last = max(t.last, at.time)
	f.bytes += forecastCellBytes + len(v.Text)
}

// flush counts the changes of the batch, and empties it.
func (f *forecast) flush(ctx context.Context) error {
	defer clear(f.tables)
	f.bytes = 0

	size := tablesPerQuery
	if f.Table.Name == "" { // line protocol, whose tables belong to any super table
		size = 1
	}
	for tables := range slices.Chunk(slices.Sorted(maps.Keys(f.tables)), size) {
		err := f.compareStored(ctx, tables)
		refusal, isRefusal := errors.AsType[*client.Error](err)
		switch {
		case err == nil, isRefusal && refusal.Code == errcode.NoTable:
		case isRefusal && refusal.Code == errcode.Denied:
			f.isDenied = true
			return nil
		default:
			return fmt.Errorf("compare the file with the stored rows: %w", err)
		}
	}
	return nil
}

// query returns the SELECT for the stored rows that the cells of tables may replace. Each row ends with its table and its time.
func (f *forecast) query(tables []string) string {
	first, last := int64(math.MaxInt64), int64(math.MinInt64)
	columns := map[string]bool{}
	for _, name := range tables {
		t := f.tables[name]
		first, last = min(first, t.first), max(last, t.last)
		for at := range t.values {
			columns[at.column] = true
		}
	}

	var items []string
	for name := range columns {
		items = append(items, quoteName(name))
	}
	from, table, filter := f.Table, "''", ""
	switch {
	case from.Name == "": // the table may lack some fields
		from.Name, table, items = tables[0], "tbname", []string{"*"}
	case tables[0] != "":
		table, filter = "tbname", " AND tbname IN "+sql.TextList(tables)
	}
	return fmt.Sprintf("SELECT %s, %s, CAST(_rowts AS BIGINT) FROM %s WHERE _rowts BETWEEN %d AND %d%s",
		strings.Join(items, ", "), table, from, first, last, filter)
}

// compareStored counts the changes in some tables of the batch.
func (f *forecast) compareStored(ctx context.Context, tables []string) error {
	rows, err := f.Client.Stream(ctx, f.query(tables))
	if err != nil {
		return err
	}
	defer rows.Close()

	var columns []col.Column
	for _, c := range rows.Columns() {
		columns = append(columns, col.Column{Name: c.Name, Type: parseType(c.Type), Length: math.MaxInt32})
	}
	width := len(columns) - 2

	for rows.Next() {
		cells := rows.Row()
		t := f.tables[client.Text(cells[width])]
		ts, err := strconv.ParseInt(client.Text(cells[width+1]), 10, 64)
		if t == nil || err != nil {
			return errors.New("SELECT has an unknown result: upgrade tnode")
		}
		for i, stored := range cells[:width] {
			sent, isSent := t.values[cellKey{ts, columns[i].Name}]
			f.changed += int64(count(isSent && stored != nil && !f.isStored(sent, client.Text(stored), columns[i])))
		}
	}
	return rows.Err()
}

// isStored reports whether column c would store v as the value that a result shows as text.
func (f *forecast) isStored(v col.Value, text string, c col.Column) bool {
	switch {
	case v.IsNull():
		return false
	case c.Type == col.TypeTimestamp:
		stored, err := time.Parse(time.RFC3339, text)
		return err == nil && f.db.precision.Of(stored) == v.Int
	case c.Type == col.TypeVarBinary, c.Type == col.TypeGeometry:
		binary, err := sql.TimeContext{}.Scalar(&sql.Literal{Value: v}, c, f.db.precision)
		return err == nil && strings.EqualFold(hex.EncodeToString([]byte(binary.Text)), text)
	case c.Type.Storage() == col.StoreFloats: // a FLOAT rounds both numbers
		sent, _ := strconv.ParseFloat(plainText(v), 8*c.Type.Width()) // the host would reject another text
		stored, err := strconv.ParseFloat(text, 8*c.Type.Width())
		return err == nil && math.Float64bits(sent) == math.Float64bits(stored)
	}
	return plainText(v) == text
}

// describe returns the line for the report. f may be nil.
func (f *forecast) describe() string {
	switch {
	case f == nil:
		return ""
	case f.isDenied:
		return fmt.Sprintf("Without READ on %s, a dry run cannot count the stored values that would be changed.\n", f.target())
	}
	return screen.Count(f.changed, "stored value") + " would be changed.\n"
}
