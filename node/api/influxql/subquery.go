package influxql

import (
	"context"
	"maps"
	"slices"
	"strconv"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
)

// This file stores the results of subqueries as tables, so that the outer query is translated like any other.
// The name of a column of such a table is its index.

// newSubqueryTable returns an empty table with the columns and tags of all subqueries, and with further tags.
func (s *selection) newSubqueryTable(m *alloc.Allocator, name string, tags []string) (*table, error) {
	types := map[string]ql.DataType{}
	for _, inner := range s.subqueries {
		tags = union(tags, inner.groupBy)
		for i, c := range inner.columns {
			name := inner.names[1+i] // the first name is that of the time
			switch other := types[name]; {
			case c.typ == ql.Unknown, c.typ == other:
			case other == ql.Unknown:
				types[name] = c.typ
			case isNumeric(c.typ) && isNumeric(other):
				types[name] = ql.Float
			default:
				return nil, unsupported("a column %q that is both %s and %s", name, other, c.typ)
			}
		}
	}

	m.Charge(keyBytes * int64(1+len(types)+len(tags)))
	t := &table{name: name, task: s.task, time: column("0"), unit: 1, fields: map[string]key{}, tags: map[string]key{}}
	columns := []col.Column{{Name: "0", Type: col.TypeTimestamp}}
	add := func(typ ql.DataType) key {
		c := col.Column{Name: strconv.Itoa(len(columns)), Type: sqlTypes[typ].Type, Length: 8}
		columns = append(columns, c)
		return key{typ: typ, expr: column(c.Name), index: len(columns) - 1}
	}
	for name, typ := range types {
		t.fields[name] = add(typ)
	}
	for _, name := range tags {
		t.tags[name] = add(ql.Tag)
	}
	t.rows = exec.NewBatch(m, columns)
	return t, nil
}

// sources returns the tables that a call reads. Subqueries give one for each of their measurements.
func (e *execution) sources(ctx context.Context, c *call, times span) ([]*table, error) {
	if len(e.subqueries) == 0 {
		return e.schemas, nil
	}
	if tables, ok := e.inputs[times]; ok && c.perTags == nil {
		return tables, nil
	}

	tags := union(e.tagKeys, c.perTags)
	byName := map[string]*table{}
	rows := e.scratch.Fork(ctx)
	defer rows.Release()
	for _, inner := range e.subqueries {
		result, err := inner.run(ctx, rows, times, tags)
		if err != nil {
			return nil, err
		}
		for _, s := range result.Series {
			if byName[s.Name] == nil {
				if byName[s.Name], err = e.newSubqueryTable(e.scratch, s.Name, tags); err != nil {
					return nil, err
				}
			}
			byName[s.Name].appendSeries(result, s)
		}
	}

	e.inputs[times] = slices.Collect(maps.Values(byName))
	return e.inputs[times], nil
}

func (t *table) appendSeries(result Result, s *Series) {
	fill := func(k key, valueOf func(Row) any) {
		v := &t.rows.Columns[k.index]
		if v.Len() > t.rows.Rows { // of columns with the same name, the first counts
			return
		}
		for _, row := range s.Rows {
			value := sqlValue(convert(valueOf(row), k.typ))
			v.Length = max(v.Length, len(value.Text))
			v.AppendValue(value)
		}
	}

	fill(key{}, func(row Row) any { return row.Time })
	for i, name := range result.Columns[1:] {
		if k, ok := t.fields[name]; ok {
			fill(k, func(row Row) any { return row.Values[i] })
		}
	}
	for i, name := range result.TagKeys {
		var value any = s.Tags[i]
		fill(t.tags[name], func(Row) any { return value })
	}

	// The columns that this subquery lacks must have as many rows as the others.
	t.rows.Rows += len(s.Rows)
	for i := range t.rows.Columns {
		v := &t.rows.Columns[i]
		v.AppendNulls(t.rows.Rows - v.Len())
	}
}
