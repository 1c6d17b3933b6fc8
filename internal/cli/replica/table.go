package replica

import (
	"encoding/json"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/cli/shell"
)

// table is a result, in the form that the shell prints.
type table struct {
	columns []client.Column
	rows    [][]any
	read    int
}

func newTable(names ...string) *table {
	t := &table{}
	for _, name := range names {
		t.columns = append(t.columns, client.Column{Name: name})
	}
	return t
}

func (t *table) add(cells ...any) { t.rows = append(t.rows, cells) }

// Columns is for shell.Table.
func (t *table) Columns() []client.Column { return t.columns }

// Next is for shell.Table.
func (t *table) Next() bool { t.read++; return t.read <= len(t.rows) }

// Row is for shell.Table.
func (t *table) Row() []any { return t.rows[t.read-1] }

// print writes a table; as JSON it is an array with an object for each row.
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
	out.Encode(objects) //nolint:errcheck // nobody reads it any more
}

// number is a cell that holds one, or NULL.
func number(text string) any {
	if text == "" {
		return nil
	}
	return json.Number(text)
}
