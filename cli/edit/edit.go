// Package edit is a multi-line terminal editor with readline-style key bindings. It preserves
// typed and pasted text in any language.
//
// The editor does not interpret the text. The caller decides when it is complete.
//
// The libraries that could replace it can silently change the text, and thus the values of an INSERT:
//
//   - reeflective/readline 1.3.0 drops a character whose bytes arrive separately, invalid UTF-8, and tabs
//     outside a bracketed paste. It also asks the terminal for the cursor position after every key, which
//     costs a round trip on a slow link.
//   - peterh/liner 1.2.3 drops pasted tabs, and x/term 0.47.0 does so outside a bracketed paste. Neither
//     can return to an earlier line of a statement.
package edit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/rivo/uniseg"
	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// ErrInterrupted is returned by Read when the user types Ctrl-C.
var ErrInterrupted = errors.New("interrupted")

// An Editor reads input from one terminal. It is not safe for concurrent use.
type Editor struct {
	Complete func(text string) bool   // reports whether Enter submits the text or adds a line
	Hint     func(text string) string // returns a hint to show below the text, or ""
	Secret   func(text string) bool   // reports whether to omit the text from history; may be nil
	// Suggest, if not nil, is called for the Tab key with the text before and after the cursor. It
	// returns the word that ends at the cursor, and its completions. If ok is false, a tab is inserted.
	Suggest func(before, after string) (word string, matches []string, ok bool)

	in          *os.File
	out         io.Writer
	keys        decoder
	history     []string // oldest first
	historyFile string   // empty if the history is not saved
	shown       layout   // the current text and cursor as displayed
	shownHint   string
}

// New returns an editor that reads keys from the terminal in and draws to out.
func New(in *os.File, out io.Writer) *Editor {
	return &Editor{
		Complete: func(string) bool { return true }, Hint: func(string) string { return "" },
		in: in, out: out,
	}
}

// Read returns the next complete text. first is the prompt of the first line, and next is that of
// continuation lines. Read returns io.EOF when the input or ctx ends, and ErrInterrupted on Ctrl-C.
func (e *Editor) Read(ctx context.Context, first, next string) (string, error) {
	state, err := term.MakeRaw(int(e.in.Fd()))
	if err != nil {
		return "", fmt.Errorf("prepare the terminal: %w", err)
	}
	defer func() { _ = term.Restore(int(e.in.Fd()), state) }() // fails only if the terminal is gone

	e.shown, e.shownHint = layout{}, ""
	s := session{Editor: e, firstPrompt: first, nextPrompt: next, historyIndex: len(e.history)}
	for {
		k, ok := e.keys.next()
		if !ok {
			s.draw(s.Hint(s.String()))
			b, err := e.readInput(ctx)
			if err != nil {
				s.finish("")
				return "", io.EOF
			}
			e.keys.bytes = append(e.keys.bytes, b...)
			continue
		}

		switch {
		case k.key == interrupt:
			s.finish("^C")
			return "", ErrInterrupted
		case k.key == deleteOrEOF && len(s.graphemes) == 0:
			s.finish("")
			return "", io.EOF
		case k.key == enter && e.Complete(s.String()):
			s.finish("")
			e.addHistory(s.String())
			return s.String(), nil
		}
		s.handleKey(k)
	}
}

// Confirm asks a question and reports whether the answer is "y" or "yes". Any other line, Ctrl-C
// and the end of the input mean no. The answer is not added to the history.
func (e *Editor) Confirm(ctx context.Context, question string) bool {
	line := New(e.in, e.out)
	line.keys = e.keys // keep type-ahead
	answer, err := line.Read(ctx, question+" [y/N] ", "")
	e.keys = line.keys
	answer = strings.ToLower(strings.TrimSpace(answer))
	return err == nil && (answer == "y" || answer == "yes")
}

// readInput waits for input. If ctx ends first, the pending read discards its input. That is harmless,
// because the process is exiting and has no other reader of the terminal.
func (e *Editor) readInput(ctx context.Context) ([]byte, error) {
	type input struct {
		bytes []byte
		err   error
	}
	inputs := make(chan input, 1)
	go func() { // without input, this goroutine runs until the process exits
		b := make([]byte, 4<<10)
		n, err := e.in.Read(b)
		inputs <- input{b[:n], err}
	}()
	select {
	case i := <-inputs:
		return i.bytes, i.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// session is the state of one call of Read.
type session struct {
	*Editor                 // the terminal and the history, which outlive the call
	text                    // the edit buffer; provides graphemes, cursor and String
	firstPrompt, nextPrompt string
	historyIndex            int    // index of the displayed history entry; len(history) for new text
	draft                   string // the new text, saved while a history entry is displayed
	searchTerm              string // the term of the search in progress
}

// handleKey handles a key that does not end the input.
func (s *session) handleKey(k keystroke) {
	if k.key != search {
		s.searchTerm = ""
	}
	// A tab that arrives together with other input was pasted.
	if k.text == "\t" && len(s.keys.bytes) == 0 && s.completeWord() {
		return
	}
	switch k.key {
	case enter:
		s.insert("\n")
	case up:
		if !s.moveLine(-1) {
			s.recall(s.historyIndex - 1)
		}
	case down:
		if !s.moveLine(1) {
			s.recall(s.historyIndex + 1)
		}
	case search:
		s.search()
	case clearScreen:
		fmt.Fprint(s.out, "\x1b[H\x1b[2J")
		s.shown = layout{}
	default:
		s.apply(k)
	}
}

// maxListed is the number of completions that are shown.
const maxListed = 60

// completeWord extends the word at the cursor as far as its completions agree, or else lists them. It
// returns false where a tab is text, such as in the indentation of a line.
func (s *session) completeWord() bool {
	if s.Suggest == nil || strings.TrimSpace(strings.Join(s.graphemes[s.start():s.cursor], "")) == "" {
		return false
	}
	word, matches, ok := s.Suggest(strings.Join(s.graphemes[:s.cursor], ""), strings.Join(s.graphemes[s.cursor:], ""))
	if len(matches) == 0 {
		return ok
	}
	common := matches[0]
	for _, m := range matches {
		for !strings.HasPrefix(m, common) || !utf8.ValidString(common) {
			common = common[:len(common)-1]
		}
	}
	if len(matches) == 1 || len(common) > len(word) {
		s.remove(s.cursor-len(split(word)), s.cursor)
		s.insert(common)
		return true
	}
	if len(matches) > maxListed {
		matches = append(matches[:maxListed], "...")
	}
	cursor := s.cursor
	s.finish("\r\n" + printable.Escape(strings.Join(matches, "  ")))
	s.cursor, s.shown = cursor, layout{}
	return true
}

// recall displays the history entry at index, or the draft if index is len(history).
func (s *session) recall(index int) {
	if index < 0 || index > len(s.history) || index == s.historyIndex {
		return
	}
	if s.historyIndex == len(s.history) {
		s.draft = s.String()
	}
	s.historyIndex = index
	if index == len(s.history) {
		s.set(s.draft)
		return
	}
	s.set(s.history[index])
}

// search recalls the newest history entry that contains the typed text, ignoring case. Each
// repeated call recalls the next older match.
func (s *session) search() {
	s.searchTerm = cmp.Or(s.searchTerm, s.String())
	for index := s.historyIndex - 1; index >= 0; index-- {
		if strings.Contains(strings.ToLower(s.history[index]), strings.ToLower(s.searchTerm)) {
			s.recall(index)
			return
		}
	}
}

// draw displays the text, with hint below it.
func (s *session) draw(hint string) {
	width, height, err := term.GetSize(int(s.in.Fd()))
	if err != nil || width <= 0 || height <= 0 {
		width, height = 80, 24
	}
	if uniseg.StringWidth(hint) >= width {
		hint = "" // it would wrap
	}
	s.show(s.layOut(width, s.firstPrompt, s.nextPrompt).window(height-1), hint)
}

// finish moves the cursor to the end of the text, prints word, and starts a new line.
func (s *session) finish(word string) {
	s.cursor = len(s.graphemes)
	s.draw("")
	fmt.Fprint(s.out, word+"\r\n")
}

// show updates the display to l. If text was only appended, it writes only that text, because the
// connection may be slow.
func (e *Editor) show(l layout, hint string) {
	if added, ok := e.shown.appended(l); ok && e.shownHint == "" && hint == "" {
		fmt.Fprint(e.out, added)
		e.shown = l
		return
	}
	var b strings.Builder
	move := func(n int, how string) {
		if n > 0 {
			fmt.Fprintf(&b, "\x1b[%d%s", n, how)
		}
	}
	move(e.shown.y, "A")
	b.WriteString("\r\x1b[J" + strings.Join(l.rows, "\r\n"))
	last := len(l.rows) - 1
	if hint != "" {
		b.WriteString("\r\n" + hint)
		last++
	}
	move(last-l.y, "A")
	b.WriteString("\r")
	move(l.x, "C")
	fmt.Fprint(e.out, b.String())
	e.shown, e.shownHint = l, hint
}

// appended returns the text that the layout next adds to the last row of l. ok is false if anything
// else has changed.
func (l layout) appended(next layout) (added string, ok bool) {
	n := len(l.rows) - 1
	if n < 0 || len(next.rows) != n+1 || l.y != n || next.y != n || !slices.Equal(l.rows[:n], next.rows[:n]) {
		return "", false
	}
	added, ok = strings.CutPrefix(next.rows[n], l.rows[n])
	// The cursor must be at the end in both layouts.
	return added, ok && l.atEnd() && next.atEnd()
}

func (l layout) atEnd() bool { return l.x == uniseg.StringWidth(l.rows[len(l.rows)-1]) }
