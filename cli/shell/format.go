package shell

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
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

// write streams rows to s.out, and returns their number and any write error. The caller must check
// rows.Err.
func (s *Shell) write(format Format, rows *client.Stream) (count int, err error) {
	if !format.dataOnly() {
		return writeTable(s.out, rows, format == FormatVertical)
	}

	write, csv := writeJSON, csvformat.Writer{Format: s.CSV}
	if format == FormatCSV {
		if s.beginsSpreadsheet() {
			csv.Bytes = []byte(textfile.Mark) // without the byte order mark, Excel assumes the code page of Windows
		}
		write = func(out io.Writer, rows *client.Stream) (int, error) {
			return writeCSV(out, rows, &csv, s.config.TimeZone != "")
		}
		defer func() { fmt.Fprint(s.log, csvformat.GuardNote(csv.Guarded)) }()
	}

	// A serial console and some remote sessions are terminals without a size.
	if file, ok := s.out.(*os.File); ok && term.IsTerminal(int(file.Fd())) {
		return write(printable.NewWriter(s.out), rows)
	}
	buffered := bufio.NewWriterSize(s.out, 64<<10)
	if count, err = write(buffered, rows); err != nil {
		return count, err
	}
	return count, buffered.Flush()
}

// beginsSpreadsheet reports whether the next output begins a file, with times or numbers in a spreadsheet's form.
// A pipe does not count, because it leads to a program.
func (s *Shell) beginsSpreadsheet() bool {
	file, isFile := s.out.(*os.File)
	isLocal := s.config.TimeZone != "" || s.CSV.DecimalComma
	if !isFile || !isLocal {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode().IsRegular() && info.Size() == 0
}

// writeCSV writes a header and the rows through csv, in the format that tnode import reads.
func writeCSV(out io.Writer, rows *client.Stream, csv *csvformat.Writer, localTimes bool) (count int, err error) {
	var kinds []csvformat.Kind
	for _, c := range rows.Columns() {
		kinds = append(kinds, csvformat.KindOf(c.Type, localTimes))
		csv.Text(c.Name)
	}

	for ; ; count++ {
		csv.EndRecord()
		if _, err := out.Write(csv.Bytes); err != nil {
			return count, err
		}
		csv.Bytes = csv.Bytes[:0]
		if !rows.Next() {
			break
		}
		for i, cell := range rows.Row() {
			if cell == nil {
				csv.Null()
			} else {
				csv.Value(kinds[i], client.Text(cell))
			}
		}
	}

	if rows.Err() != nil {
		csv.MarkIncomplete()
		_, err = out.Write(csv.Bytes)
	}
	return count, err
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
