package edit

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/rivo/uniseg"
)

// This file holds the text that is being edited, and wraps it into terminal rows. It performs no
// I/O. All positions in the text are indexes of graphemes, so the cursor is never inside a
// character.

// text is the edit buffer and its cursor. A grapheme is a user-perceived character, such as a base
// character with its accents, and may span several code points.
type text struct {
	graphemes []string // a line break is one grapheme
	cursor    int      // the cursor is before graphemes[cursor]
	cut       []string // the most recently cut graphemes
}

func (t *text) String() string { return strings.Join(t.graphemes, "") }

func (t *text) set(s string) {
	t.graphemes, t.cursor = split(s), 0
	t.cursor = len(t.graphemes)
}

func split(s string) (graphemes []string) {
	for state := -1; s != ""; {
		var grapheme string
		grapheme, s, _, state = uniseg.FirstGraphemeClusterInString(s, state)
		graphemes = append(graphemes, grapheme)
	}
	return graphemes
}

// insert inserts s at the cursor. A leading combining mark joins the preceding grapheme.
func (t *text) insert(s string) {
	from := max(t.cursor-1, 0)
	if t.cursor > 0 && t.graphemes[from] == "\n" {
		from = t.cursor // nothing joins a line break
	}
	added := split(strings.Join(t.graphemes[from:t.cursor], "") + s)
	t.graphemes = slices.Replace(t.graphemes, from, t.cursor, added...)
	t.cursor = from + len(added)
}

// remove deletes and returns graphemes[from:to], and moves the cursor to from.
func (t *text) remove(from, to int) (removed []string) {
	removed = slices.Clone(t.graphemes[from:to])
	t.graphemes = slices.Delete(t.graphemes, from, to)
	t.cursor = from
	return removed
}

// start returns the index at which the cursor's line starts.
func (t *text) start() int {
	for i := t.cursor; i > 0; i-- {
		if t.graphemes[i-1] == "\n" {
			return i
		}
	}
	return 0
}

// end returns the index at which the cursor's line ends.
func (t *text) end() int {
	if n := slices.Index(t.graphemes[t.cursor:], "\n"); n >= 0 {
		return t.cursor + n
	}
	return len(t.graphemes)
}

// word returns the start of the previous word (step -1) or the end of the next word (step 1).
func (t *text) word(step int) int {
	at := t.cursor
	for _, inside := range []bool{false, true} {
		for n := at + min(step, 0); n >= 0 && n < len(t.graphemes) && inWord(t.graphemes[n]) == inside; n += step {
			at += step
		}
	}
	return at
}

func inWord(grapheme string) bool {
	r, _ := utf8.DecodeRuneInString(grapheme)
	return unicode.IsLetter(r) || unicode.IsDigit(r) || r == '_'
}

// moveLine moves the cursor one line up (step < 0) or down, and reports whether that line exists.
func (t *text) moveLine(step int) bool {
	column := t.cursor - t.start()
	if step < 0 {
		if t.start() == 0 {
			return false
		}
		t.cursor = t.start() - 1
		t.cursor = t.start()
	} else {
		if t.end() == len(t.graphemes) {
			return false
		}
		t.cursor = t.end() + 1
	}
	t.cursor = min(t.cursor+column, t.end())
	return true
}

// apply performs the actions that affect only the buffer and the cursor.
func (t *text) apply(s keystroke) {
	switch s.key {
	case insert:
		t.insert(s.text)
	case left:
		t.cursor = max(t.cursor-1, 0)
	case right:
		t.cursor = min(t.cursor+1, len(t.graphemes))
	case home:
		t.cursor = t.start()
	case end:
		t.cursor = t.end()
	case wordLeft:
		t.cursor = t.word(-1)
	case wordRight:
		t.cursor = t.word(1)
	case backspace:
		t.remove(max(t.cursor-1, 0), t.cursor)
	case del, deleteOrEOF:
		t.remove(t.cursor, min(t.cursor+1, len(t.graphemes)))
	case cutToEnd:
		t.cut = t.remove(t.cursor, t.end())
	case cutToStart:
		t.cut = t.remove(t.start(), t.cursor)
	case cutWord:
		t.cut = t.remove(t.word(-1), t.cursor)
	case paste:
		t.insert(strings.Join(t.cut, ""))
	}
}

// layout is a text wrapped into terminal rows.
type layout struct {
	rows []string
	y, x int // cursor position
}

// layOut wraps the text to width. first is the prompt of the first line, and next that of the others.
func (t *text) layOut(width int, first, next string) (l layout) {
	var row strings.Builder
	row.WriteString(first)
	x := uniseg.StringWidth(first)
	breakRow := func(begin string) {
		l.rows = append(l.rows, row.String())
		row.Reset()
		row.WriteString(begin)
		x = uniseg.StringWidth(begin)
	}

	for i, grapheme := range t.graphemes {
		shown := visible(grapheme)
		wide := uniseg.StringWidth(shown)
		if grapheme != "\n" && x+wide >= width { // keep the last column free: terminals differ in when they wrap
			breakRow("")
		}
		if i == t.cursor {
			l.y, l.x = len(l.rows), x
		}
		if grapheme == "\n" {
			breakRow(next)
			continue
		}
		row.WriteString(shown)
		x += wide
	}

	if t.cursor == len(t.graphemes) {
		l.y, l.x = len(l.rows), x
	}
	l.rows = append(l.rows, row.String())
	return l
}

// visible returns the display form of a grapheme. A tab is four spaces, invalid UTF-8 is "?", and a
// control character is a dot.
func visible(grapheme string) string {
	r, size := utf8.DecodeRuneInString(grapheme)
	switch {
	case grapheme == "\t":
		return "    "
	case r == utf8.RuneError && size <= 1:
		return "?"
	case unicode.IsControl(r):
		return "·"
	}
	return grapheme
}

// window returns at most height rows of l, including the row with the cursor.
func (l layout) window(height int) layout {
	if height < 1 || len(l.rows) <= height {
		return l
	}
	top := min(max(l.y-height+1, 0), len(l.rows)-height)
	return layout{l.rows[top : top+height], l.y - top, l.x}
}
