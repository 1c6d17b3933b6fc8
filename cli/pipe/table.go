package pipe

import (
	"encoding/json"

	"github.com/tarbitrator/tarbitrator/cli/shell"
	"github.com/tarbitrator/tarbitrator/client"
)

// This file prints the result of a tnode pipe subcommand as a table or as JSON.

// table is an in-memory result that shell.Table can print.
type table struct {
	columns []client.Column
	rows    [][]any
	read    int // number of calls of Next so far
}

func newTable(names ...string) *table {
	t := &table{}
	for _, name := range names {
		t.columns = append(t.columns, client.Column{Name: name})
	}
	return t
}

func (t *table) add(cells ...any) { t.rows = append(t.rows, cells) }

// Columns returns the columns of the result.
func (t *table) Columns() []client.Column { return t.columns }

// Next advances to the next row and reports whether there is one.
func (t *table) Next() bool { t.read++; return t.read <= len(t.rows) }

// Row returns the current row.
func (t *table) Row() []any { return t.rows[t.read-1] }

// print writes result as a table, or as a JSON array with one object per row.
func (t *Tool) print(result *table) {
	if !t.JSON {
		shell.Table(t.Out, result)
		return
	}
	objects := make([]map[string]any, len(result.rows))
	for i, row := range result.rows {
		objects[i] = map[string]any{}
		for j, c := range result.columns {
			objects[i][c.Name] = row[j]
		}
	}
	out := json.NewEncoder(t.Out)
	out.SetIndent("", "  ")
	out.SetEscapeHTML(false)
	out.Encode(objects) //nolint:errcheck // a failure means that the reader is gone
}

// number returns text as a numeric cell, or NULL if text is empty.
func number(text string) any {
	if text == "" {
		return nil
	}
	return json.Number(text)
}
