// Package csvformat writes CSV (RFC 4180) for tnode export, tnode sql and GET /rest/csv. It does not use
// encoding/csv, which cannot distinguish NULL from an empty text.
//
// A spreadsheet runs a cell such as =1+1 as a formula, even if the cell is in quotes. The writer
// therefore guards such a text with an apostrophe, and Unguard is the exact inverse.
package csvformat

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// Format is a dialect of CSV.
type Format struct {
	Delimiter    byte
	DecimalComma bool // numbers are written as 1,5
	RawText      bool // texts are not guarded
}

// String describes f in messages and checkpoints.
func (f Format) String() string {
	text := fmt.Sprintf("delimiter %q, decimal comma %t", f.Delimiter, f.DecimalComma)
	if !f.RawText {
		text += ", guarded text"
	}
	return text
}

// ParseDelimiter converts the value of an option. The error continues a sentence that begins with the
// name of the option.
func ParseDelimiter(name string) (byte, error) {
	switch name {
	case ",", ";", "|", "\t":
		return name[0], nil
	case "tab":
		return '\t', nil
	}
	return 0, errors.New("must be ',', ';', '|' or 'tab'")
}

// needsGuard reports whether text begins like a formula, after any of the characters in skipped. Skipping
// apostrophes makes the guard reversible: '=1 is written with two. Some spreadsheets trim spaces.
func needsGuard(text, skipped string) bool {
	text = strings.TrimLeft(text, skipped)
	return text != "" && strings.IndexByte("=+-@\t\r", text[0]) >= 0
}

// isBreak reports whether some spreadsheet ends a cell at c.
func isBreak(c byte) bool { return c == ',' || c == ';' || c == '\t' || c == '\r' || c == '\n' }

// guarded returns the positions in text at which a spreadsheet could find a formula. A spreadsheet that expects another
// delimiter ignores the quotes around the text, so it also starts a cell after that delimiter, and after a line end.
// The console's download repeats this rule in JavaScript.
func (f Format) guarded(text string) (positions []int) {
	if needsGuard(text, "' ") {
		positions = append(positions, 0)
	}
	for i := range len(text) {
		if c := text[i]; isBreak(c) && c != f.Delimiter && needsGuard(text[i+1:], `' "`) {
			positions = append(positions, i+1)
		}
	}
	return positions
}

// Unguard returns the text for which Writer.Text writes cell, and whether that differs from cell. It
// applies to the cells of a header too.
func (f Format) Unguard(cell string) (text string, changed bool) {
	if !strings.Contains(cell, "'") {
		return cell, false
	}
	var b strings.Builder
	start := 0
	for _, at := range f.guarded(cell) {
		if cell[at] == '\'' {
			b.WriteString(cell[start:at])
			start = at + 1
		}
	}
	return b.String() + cell[start:], start > 0
}

// Writer appends records to Bytes, one cell at a time. The caller may empty Bytes at any time.
type Writer struct {
	Format
	Bytes   []byte
	Guarded int64 // the number of texts that got an apostrophe

	inRecord bool
}

// Null appends NULL, which is an empty cell without quotes.
func (w *Writer) Null() { w.Plain("") }

// Plain appends a cell that needs neither quotes nor a guard, such as a time or a boolean.
func (w *Writer) Plain(cell string) {
	if w.inRecord {
		w.Bytes = append(w.Bytes, w.Delimiter)
	}
	w.inRecord = true
	w.Bytes = append(w.Bytes, cell...)
}

// Number appends a number that is given with a decimal point. It is never guarded.
func (w *Writer) Number(number string) {
	point := -1
	if w.DecimalComma {
		point = strings.IndexByte(number, '.')
	}
	switch {
	case point < 0:
		w.Plain(number)
	case w.Delimiter == ',':
		w.Plain(`"` + number[:point] + "," + number[point+1:] + `"`)
	default:
		w.Plain(number)
		w.Bytes[len(w.Bytes)-len(number)+point] = ','
	}
}

// Text appends a text or the name of a column.
func (w *Writer) Text(text string) {
	if positions := w.guarded(text); positions != nil && !w.RawText {
		w.Guarded++
		var b strings.Builder
		start := 0
		for _, at := range positions {
			b.WriteString(text[start:at] + "'")
			start = at
		}
		text = b.String() + text[start:]
	}
	if !w.needsQuotes(text) {
		w.Plain(text)
		return
	}
	w.Plain(`"`)
	w.Bytes = append(append(w.Bytes, strings.ReplaceAll(text, `"`, `""`)...), '"')
}

// needsQuotes reports whether a reader would split or trim text, or take it for NULL or a byte order mark.
func (w *Writer) needsQuotes(text string) bool {
	if text == "" {
		return true
	}
	for _, c := range []byte(text) {
		if c == w.Delimiter || c == '"' || isBreak(c) { // LibreOffice splits at three delimiters at once
			return true
		}
	}
	looksNull := len(text) == len("null") && strings.EqualFold(text, "null")
	return looksNull || len(strings.TrimSpace(text)) < len(text) || strings.HasPrefix(text, textfile.Mark)
}

// EndRecord appends a line feed.
func (w *Writer) EndRecord() {
	w.Bytes = append(w.Bytes, '\n')
	w.inRecord = false
}
