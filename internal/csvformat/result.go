package csvformat

import (
	"fmt"
	"strings"
)

// This file writes the values of a query's result, which arrive as the texts that /rest/sql sends.

// Kind is the way in which the values of a column are written.
type Kind uint8

// The kinds.
const (
	Text      Kind = iota
	Number         // also a boolean
	Binary         // given in hexadecimal
	Time           // given and written in RFC 3339
	LocalTime      // given in RFC 3339, and written as spreadsheets read it: 2026-07-01 00:00:00
)

// KindOf returns the kind for the name of an SQL type. It guards an unknown type like a text.
func KindOf(typeName string, localTimes bool) Kind {
	typeName, _, _ = strings.Cut(strings.TrimSuffix(typeName, " UNSIGNED"), "(")
	switch typeName {
	case "BOOL", "TINYINT", "SMALLINT", "INT", "BIGINT", "FLOAT", "DOUBLE", "DECIMAL":
		return Number
	case "VARBINARY", "GEOMETRY", "BLOB":
		return Binary
	case "TIMESTAMP":
		if localTimes {
			return LocalTime
		}
		return Time
	}
	return Text
}

// Value appends a value that is not NULL.
func (w *Writer) Value(kind Kind, value string) {
	switch kind {
	case Text:
		w.Text(value)
	case Number:
		w.Number(value)
	case Binary:
		w.Plain(`\x`)
		w.Bytes = append(w.Bytes, value...)
	case Time:
		w.Plain(value)
	case LocalTime:
		w.Number(wallClock(value)) // a spreadsheet expects its own decimal separator in the seconds
	}
}

// wallClock removes the T and the offset from a time in RFC 3339, and a fraction that is zero.
func wallClock(rfc3339 string) string {
	date, clock, _ := strings.Cut(rfc3339, "T")
	if offset := strings.IndexAny(clock, "Z+-"); offset >= 0 {
		clock = clock[:offset]
	}
	if whole, fraction, _ := strings.Cut(clock, "."); strings.Trim(fraction, "0") == "" {
		clock = whole
	}
	return date + " " + clock
}

// MarkIncomplete ends the output of a query that has failed after some records. A person sees the
// last line, and a parser fails at its open quote.
func (w *Writer) MarkIncomplete() {
	w.Bytes = append(w.Bytes, "\"ERROR: the query has failed, so this file is incomplete\n"...)
}

// GuardNote returns the line with which a command reports a number of guarded texts, or "" for none.
func GuardNote(guarded int64) string {
	if guarded == 0 {
		return ""
	}
	cells := fmt.Sprint(guarded, " cells")
	if guarded == 1 {
		cells = "1 cell"
	}
	return "Added an apostrophe to " + cells + " that a spreadsheet would run as a formula. " +
		"tnode import removes it, and --raw-text omits it.\n"
}
