// Package screen formats text for an 80-column terminal, with colours where they are supported.
//
// It is independent of the content that it formats.
package screen

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// Width is the line width in columns. Wrapped lines exceed it only if a single word is too long.
const Width = 80

// A Page accumulates formatted output. The zero value is an empty page without colours.
type Page struct {
	Paint Paint
	b     strings.Builder
}

// String returns the page's text. Control characters are escaped, except for newlines, tabs
// and the colours of p.Paint.
func (p *Page) String() string { return p.Paint.escape(p.b.String()) }

// Printf appends formatted text without wrapping it.
func (p *Page) Printf(format string, args ...any) { fmt.Fprintf(&p.b, format, args...) }

// Field appends a label and a text, which is wrapped if necessary.
func (p *Page) Field(name, text string) { p.Wrapped(fmt.Sprintf("%-10s", name), text) }

// Wrapped appends indent and text, wrapped to Width. Continuation lines align with the text.
func (p *Page) Wrapped(indent, text string) {
	line := Printable(indent)
	for i, word := range strings.Fields(Printable(text)) {
		if i > 0 && utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) > Width {
			p.Printf("%s\n", strings.TrimRight(line, " "))
			line = strings.Repeat(" ", utf8.RuneCountInString(indent)) + word
			continue
		}
		if i > 0 {
			line += " "
		}
		line += word
	}
	p.Printf("%s\n", strings.TrimRight(line, " "))
}

// Printable replaces control characters, so that text from another machine cannot
// move the cursor of a terminal.
func Printable(s string) string { return printable.Replace(s, '·') }

// Table appends an empty line and rows in aligned columns. The last column is wrapped. rows must
// not be empty.
func (p *Page) Table(rows [][]string) {
	p.Printf("\n")
	wide := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			wide[i] = max(wide[i], utf8.RuneCountInString(cell))
		}
	}
	for _, row := range rows {
		var line strings.Builder
		for i, cell := range row[:len(row)-1] {
			fmt.Fprintf(&line, "%s%s  ", cell, strings.Repeat(" ", wide[i]-utf8.RuneCountInString(cell)))
		}
		p.Wrapped(line.String(), row[len(row)-1])
	}
}

// JSON writes v as indented JSON, with control characters escaped.
func JSON(out io.Writer, v any) error {
	enc := json.NewEncoder(printable.NewWriter(out))
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// FormatDuration formats a duration with at most two units, such as "3 h 5 min".
func FormatDuration(d time.Duration) string { return printable.Duration(d) }

// Count returns a number with a noun in the singular or plural: "1 table", "2 tables".
func Count(n any, noun string) string {
	if fmt.Sprint(n) != "1" {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// Paint colours text. The zero value leaves it plain. Colour never carries information that the
// text lacks.
type Paint struct{ Colours bool }

// PaintFor returns a Paint that uses colours if out is a terminal that supports them and NO_COLOR
// is not set (https://no-color.org).
func PaintFor(out io.Writer) Paint {
	f, ok := out.(*os.File)
	return Paint{Colours: ok && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" && term.IsTerminal(int(f.Fd()))}
}

const (
	red    = "\x1b[31m"
	green  = "\x1b[32m"
	yellow = "\x1b[33m"
	reset  = "\x1b[0m"
)

func (p Paint) colorize(colour, s string) string {
	if !p.Colours {
		return s
	}
	return colour + s + reset
}

// escape is printable.Escape, but keeps the sequences that p colours with.
func (p Paint) escape(s string) string {
	s = printable.Escape(s)
	if p.Colours {
		for _, colour := range []string{red, green, yellow, reset} {
			s = strings.ReplaceAll(s, printable.Escape(colour), colour)
		}
	}
	return s
}

// Good colours s green, for a healthy state.
func (p Paint) Good(s string) string { return p.colorize(green, s) }

// Bad colours s red, for a problem.
func (p Paint) Bad(s string) string { return p.colorize(red, s) }

// Level colours s by alarm level: red for critical and yellow for warning.
func (p Paint) Level(level, s string) string {
	switch level {
	case "critical":
		return p.colorize(red, s)
	case "warning":
		return p.colorize(yellow, s)
	}
	return s
}
