// Package screen lays out text for people: 80 columns, with colours where a
// terminal takes them.
//
// It knows nothing of what it prints.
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

// Width is that of the narrowest terminal that people use. No line is longer,
// unless a word is.
const Width = 80

// Page is a screen that is being drawn. Its zero value is an empty one without
// colours.
type Page struct {
	Paint Paint
	b     strings.Builder
}

// String returns the screen. Control characters are escaped, except for newlines, tabs
// and the colours of p.Paint.
func (p *Page) String() string { return p.Paint.escape(p.b.String()) }

// Printf prints as it is told.
func (p *Page) Printf(format string, args ...any) { fmt.Fprintf(&p.b, format, args...) }

// Field prints a name and a text that may need more lines.
func (p *Page) Field(name, text string) { p.Wrapped(fmt.Sprintf("%-10s", name), text) }

// Wrapped prints text after an indent, its further lines below it.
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

// Table prints rows in columns; what does not fit of the last one goes below.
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

// Span is a duration as people say it, with two units at most.
func Span(d time.Duration) string {
	for _, u := range []struct {
		unit, part time.Duration
		name, sub  string
	}{{24 * time.Hour, time.Hour, "d", "h"}, {time.Hour, time.Minute, "h", "min"}, {time.Minute, time.Second, "min", "s"}} {
		if d < u.unit {
			continue
		}
		text := fmt.Sprintf("%d %s", d/u.unit, u.name)
		if rest := d % u.unit / u.part; rest > 0 {
			text += fmt.Sprintf(" %d %s", rest, u.sub)
		}
		return text
	}
	return fmt.Sprintf("%d s", max(d, 0)/time.Second)
}

// Count returns a number with a noun in the singular or plural: "1 table", "2 tables".
func Count(n any, noun string) string {
	if fmt.Sprint(n) != "1" {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// Paint colours words. Its zero value leaves them plain, and every word reads
// the same without colour.
type Paint struct{ Colours bool }

// PaintFor colours on a terminal whose user has not asked for none
// (https://no-color.org).
func PaintFor(out io.Writer) Paint {
	f, ok := out.(*os.File)
	return Paint{Colours: ok && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" && term.IsTerminal(int(f.Fd()))}
}

const (
	red    = "\x1b[31m"
	green  = "\x1b[32m"
	yellow = "\x1b[33m"
	plain  = "\x1b[0m"
)

func (p Paint) in(colour, s string) string {
	if !p.Colours {
		return s
	}
	return colour + s + plain
}

// escape is printable.Escape, but keeps the sequences that p colours with.
func (p Paint) escape(s string) string {
	s = printable.Escape(s)
	if p.Colours {
		for _, colour := range []string{red, green, yellow, plain} {
			s = strings.ReplaceAll(s, printable.Escape(colour), colour)
		}
	}
	return s
}

// Good is for what is as it should be.
func (p Paint) Good(s string) string { return p.in(green, s) }

// Bad is for what is not.
func (p Paint) Bad(s string) string { return p.in(red, s) }

// Level colours by how urgent an alarm is.
func (p Paint) Level(level, s string) string {
	switch level {
	case "critical":
		return p.in(red, s)
	case "warning":
		return p.in(yellow, s)
	}
	return s
}
