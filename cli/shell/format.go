package shell

import (
	"bufio"
	"encoding/json"
	"io"

	"github.com/tarbitrator/tarbitrator/cli/csvfile"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file selects the output format, and streams the formats that programs read.

// Format is the way in which results are printed.
type Format string

// The formats.
const (
	FormatTable    Format = "table"
	FormatVertical Format = "vertical"
	FormatCSV      Format = "csv"
	FormatJSON     Format = "json"
)

// Valid reports whether f is one of the formats.
func (f Format) Valid() bool { return f == FormatTable || f == FormatVertical || f.dataOnly() }

// dataOnly reports whether f omits messages such as row counts.
func (f Format) dataOnly() bool { return f == FormatCSV || f == FormatJSON }

// write streams rows to out, and returns their number and any write error. The caller must check
// rows.Err.
func (f Format) write(out io.Writer, rows *client.Stream) (count int, err error) {
	if !f.dataOnly() {
		return writeTable(out, rows, f == FormatVertical)
	}
	write := writeCSV
	if f == FormatJSON {
		write = writeJSON
	}
	if terminalWidth(out) > 0 {
		return write(printable.NewWriter(out), rows)
	}
	buffered := bufio.NewWriterSize(out, 64<<10)
	if count, err = write(buffered, rows); err != nil {
		return count, err
	}
	return count, buffered.Flush()
}

// writeCSV writes a header and the rows in the format that tnode import reads.
func writeCSV(out io.Writer, rows *client.Stream) (count int, err error) {
	format, columns := csvfile.Format{Delimiter: ','}, rows.Columns()
	fields := make([]csvfile.Field, len(columns))
	for i, c := range columns {
		fields[i].Text = c.Name
	}
	for b := []byte(nil); ; count++ {
		b = format.AppendRecord(b[:0], fields)
		if _, err := out.Write(b); err != nil || !rows.Next() {
			return count, err
		}
		for i, cell := range rows.Row() {
			fields[i] = csvfile.Field{Text: client.Text(cell), Null: cell == nil}
			if t := columns[i].Type; t == "VARBINARY" || t == "GEOMETRY" {
				fields[i].Text = `\x` + fields[i].Text
			}
		}
	}
}

// writeJSON writes an array with one object on each line. It does not close the array of a truncated
// result, so that no parser accepts it.
func writeJSON(out io.Writer, rows *client.Stream) (count int, err error) {
	b := []byte("[")
	for ; rows.Next(); count++ {
		if count > 0 {
			b = append(b, ',')
		}
		b = append(b, "\n{"...)
		for i, cell := range rows.Row() {
			if i > 0 {
				b = append(b, ',')
			}
			name, _ := json.Marshal(rows.Columns()[i].Name) // a string cannot fail
			value, err := json.Marshal(cell)
			if err != nil {
				return count, err
			}
			b = append(append(append(b, name...), ':'), value...)
		}
		if _, err := out.Write(append(b, '}')); err != nil {
			return count, err
		}
		b = b[:0]
	}

	if rows.Err() == nil {
		b = append(b, "\n]"...)
	}
	_, err = out.Write(append(b, '\n'))
	return count, err
}
