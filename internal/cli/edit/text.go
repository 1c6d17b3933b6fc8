package edit

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/rivo/uniseg"
)

// text is the edit buffer and its cursor. A grapheme is a user-perceived character, such as a base
// character with its accents, and may span several code points.
type text struct {
	graphemes []string // a line break is one grapheme
	at        int      // the cursor is before graphemes[cursor]
	cut       []string // the most recently cut graphemes
}

func (t *text) String() string { return strings.Join(t.graphemes, "") }

func (t *text) set(s string) {
	t.graphemes, t.at = split(s), 0
	t.at = len(t.graphemes)
}

func split(s string) (letters []string) {
	for state := -1; s != ""; {
		var letter string
		letter, s, _, state = uniseg.FirstGraphemeClusterInString(s, state)
		letters = append(letters, letter)
	}
	return letters
}

// insert inserts s at the cursor. A leading combining mark joins the preceding grapheme.
func (t *text) insert(s string) {
	from := max(t.at-1, 0)
	if t.at > 0 && t.graphemes[from] == "\n" {
		from = t.at // nothing joins a line break
	}
	added := split(strings.Join(t.graphemes[from:t.at], "") + s)
	t.graphemes = slices.Replace(t.graphemes, from, t.at, added...)
	t.at = from + len(added)
}

// remove deletes and returns graphemes[from:to], and moves the cursor to from.
func (t *text) remove(from, to int) (removed []string) {
	removed = slices.Clone(t.graphemes[from:to])
	t.graphemes = slices.Delete(t.graphemes, from, to)
	t.at = from
	return removed
}

// start returns the index at which the cursor's line starts.
func (t *text) start() int {
	for i := t.at; i > 0; i-- {
		if t.graphemes[i-1] == "\n" {
			return i
		}
	}
	return 0
}

// end returns the index at which the cursor's line ends.
func (t *text) end() int {
	if n := slices.Index(t.graphemes[t.at:], "\n"); n >= 0 {
		return t.at + n
	}
	return len(t.graphemes)
}

// word returns the start of the previous word (step -1) or the end of the next word (step 1).
func (t *text) word(step int) int {
	at := t.at
	for _, inside := range []bool{false, true} {
		for n := at + min(step, 0); n >= 0 && n < len(t.graphemes) && inWord(t.graphemes[n]) == inside; n += step {
			at += step
		}
	}
	return at
}

func inWord(letter string) bool {
	r, _ := utf8.DecodeRuneInString(letter)
	return unicode.IsLetter(r) || unicode.IsDigit(r) || r == '_'
}

// row moves the cursor one line up (step < 0) or down, and reports whether that line exists.
func (t *text) row(step int) bool {
	column := t.at - t.start()
	if step < 0 {
		if t.start() == 0 {
			return false
		}
		t.at = t.start() - 1
		t.at = t.start()
	} else {
		if t.end() == len(t.graphemes) {
			return false
		}
		t.at = t.end() + 1
	}
	t.at = min(t.at+column, t.end())
	return true
}

// apply performs the actions that affect only the buffer and the cursor.
func (t *text) apply(s stroke) {
	switch s.key {
	case insert:
		t.insert(s.text)
	case left:
		t.at = max(t.at-1, 0)
	case right:
		t.at = min(t.at+1, len(t.graphemes))
	case home:
		t.at = t.start()
	case end:
		t.at = t.end()
	case wordLeft:
		t.at = t.word(-1)
	case wordRight:
		t.at = t.word(1)
	case backspace:
		t.remove(max(t.at-1, 0), t.at)
	case del, remove:
		t.remove(t.at, min(t.at+1, len(t.graphemes)))
	case cutToEnd:
		t.cut = t.remove(t.at, t.end())
	case cutToStart:
		t.cut = t.remove(t.start(), t.at)
	case cutWord:
		t.cut = t.remove(t.word(-1), t.at)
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
	for i, letter := range t.graphemes {
		shown := visible(letter)
		wide := uniseg.StringWidth(shown)
		if letter != "\n" && x+wide >= width { // keep the last column free: terminals differ in when they wrap
			breakRow("")
		}
		if i == t.at {
			l.y, l.x = len(l.rows), x
		}
		if letter == "\n" {
			breakRow(next)
			continue
		}
		row.WriteString(shown)
		x += wide
	}
	if t.at == len(t.graphemes) {
		l.y, l.x = len(l.rows), x
	}
	l.rows = append(l.rows, row.String())
	return l
}

// visible returns the display form of a grapheme. A tab is four spaces, invalid UTF-8 is "?", and a
// control character is a dot.
func visible(letter string) string {
	r, size := utf8.DecodeRuneInString(letter)
	switch {
	case letter == "\t":
		return "    "
	case r == utf8.RuneError && size <= 1:
		return "?"
	case unicode.IsControl(r):
		return "·"
	}
	return letter
}

// window returns at most height rows of l, including the row with the cursor.
func (l layout) window(height int) layout {
	if height < 1 || len(l.rows) <= height {
		return l
	}
	top := min(max(l.y-height+1, 0), len(l.rows)-height)
	return layout{l.rows[top : top+height], l.y - top, l.x}
}
