package client

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// This file defines a query result that is held in memory. Stream reads a result of any size.

// Column describes one column of a result.
type Column struct {
	Name   string
	Type   string // the server's type name: BIGINT, VARCHAR, TIMESTAMP, ...
	Length int
}

// Rows is a complete result. A cell is nil (NULL), a bool, a json.Number or a string. Timestamps are
// strings in RFC 3339 format.
type Rows struct {
	Columns []Column
	Data    [][]any
	// CompleteUntil is zero unless a host without a master has answered; see Config.Stale.
	CompleteUntil time.Time
}

// decode parses a response body that is already in memory.
func decode(body []byte, status int) (*Rows, error) {
	r := &resultDecoder{from: bytes.NewReader(body)}
	if err := r.open(status); err != nil {
		return nil, err
	}
	return r.all()
}

// all reads and returns the remaining rows.
func (r *resultDecoder) all() (*Rows, error) {
	rows := &Rows{Columns: r.columns, Data: [][]any{}}
	for {
		ok, err := r.next()
		if err != nil {
			return nil, err
		}
		if !ok {
			return rows, nil
		}
		rows.Data = append(rows.Data, slices.Clone(r.row))
	}
}

// unmarshalUseNumber decodes JSON with numbers as json.Number, because a float64 cannot hold every BIGINT.
func unmarshalUseNumber(b []byte, to any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	return d.Decode(to)
}

// affected returns the affected_rows count of a result, or zero if the result has another form.
func (r *Rows) affected() (int64, error) {
	if len(r.Columns) != 1 || r.Columns[0].Name != "affected_rows" || len(r.Data) != 1 || len(r.Data[0]) != 1 {
		return 0, nil // a query affects no rows
	}
	n, _ := r.Data[0][0].(json.Number)
	return n.Int64()
}

// Int returns a cell as an integer. It returns false if the cell is NULL or not an integer.
func (r *Rows) Int(row, column int) (int64, bool) {
	n, ok := r.Data[row][column].(json.Number)
	if !ok {
		return 0, false
	}
	i, err := n.Int64()
	return i, err == nil
}

// Text returns a cell as a string. NULL becomes the empty string.
func (r *Rows) Text(row, column int) string { return Text(r.Data[row][column]) }

// Text formats a cell as a string. NULL becomes the empty string.
func Text(cell any) string {
	switch v := cell.(type) {
	case nil:
		return ""
	case string:
		return v
	case json.Number:
		return v.String()
	case map[string]any, []any: // a JSON tag
		b, _ := json.Marshal(v) // it was decoded from JSON
		return string(b)
	default:
		return fmt.Sprint(v)
	}
}

// Index returns the index of the named column, or -1 if there is none.
func (r *Rows) Index(name string) int {
	return slices.IndexFunc(r.Columns, func(c Column) bool { return c.Name == name })
}
