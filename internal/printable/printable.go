// Package printable makes text from another machine or from a user safe to show in
// a terminal, a log or an alert.
//
// Unsafe characters are the control characters (C0, DEL and C1), the controls of
// bidirectional text, and the line and paragraph separators. They can move the
// cursor, forge a line or reorder what a reader sees. All functions also replace
// invalid UTF-8 with U+FFFD, because some terminals read such bytes as C1 controls.
package printable

import (
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"
)

func isUnsafe(r rune) bool {
	return unicode.IsControl(r) || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// Replace returns s with every unsafe character replaced by with.
func Replace(s string, with rune) string {
	return strings.Map(func(r rune) rune {
		if isUnsafe(r) {
			return with
		}
		return r
	}, s)
}

// Line returns s as one line of at most maxBytes bytes. Unsafe characters become
// spaces. A text that was cut ends in "...", so maxBytes must be at least 3.
func Line(s string, maxBytes int) string {
	const ellipsis = "..."
	cut := len(s) > maxBytes
	s = Replace(s[:min(len(s), maxBytes)], ' ')
	if !cut && len(s) <= maxBytes {
		return s
	}
	end := min(len(s), maxBytes-len(ellipsis))
	for end < len(s) && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + ellipsis
}

// Escape returns s with unsafe characters, except newline and tab, written as
// \uXXXX. Valid JSON from encoding/json keeps its meaning.
func Escape(s string) string {
	var b strings.Builder
	for _, r := range s {
		if isUnsafe(r) && r != '\n' && r != '\t' {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// NewWriter returns a writer that applies Escape to everything it passes to w.
// A character must not be split between two writes.
func NewWriter(w io.Writer) io.Writer { return writer{w} }

type writer struct{ to io.Writer }

func (w writer) Write(b []byte) (int, error) {
	if _, err := io.WriteString(w.to, Escape(string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// Truncate returns at most limit bytes from the start of s without splitting a character.
func Truncate(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	n := limit
	for n > max(0, limit-utf8.UTFMax) && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}

// clipBytes is the length of the longest input that an error quotes.
const clipBytes = 100

// Clip shortens s for an error message.
func Clip(s string) string { return Truncate(s, clipBytes) }
