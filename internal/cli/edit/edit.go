// Package edit reads texts of several lines from a terminal, with the keys that people
// know from their shells. What is typed or pasted arrives as it was sent, whatever its
// language.
//
// It does not know what a text means: its owner says when one is whole.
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
)

// ErrInterrupted ends a text at which Ctrl-C was typed.
var ErrInterrupted = errors.New("interrupted")

// Editor reads from one terminal. Its owner is one goroutine.
type Editor struct {
	Complete func(text string) bool   // at Enter: the text is whole; else it goes on in another line
	Hint     func(text string) string // stands below the text; empty: nothing does
	Secret   func(text string) bool   // it is kept out of the history; nil: none is

	in      *os.File
	out     io.Writer
	keys    decoder
	history []string // the oldest first
	shown   layout   // with the cursor there; of this text only
	below   string   // the hint that is shown
}

// New makes an editor for the terminal in, which shows what is written to out.
func New(in *os.File, out io.Writer) *Editor {
	return &Editor{
		Complete: func(string) bool { return true }, Hint: func(string) string { return "" },
		in: in, out: out,
	}
}

// Read returns the next text. first stands before its first line, next before the
// others. The end of the input, or of ctx, is io.EOF.
func (e *Editor) Read(ctx context.Context, first, next string) (string, error) {
	state, err := term.MakeRaw(int(e.in.Fd()))
	if err != nil {
		return "", fmt.Errorf("prepare the terminal: %w", err)
	}
	defer func() { _ = term.Restore(int(e.in.Fd()), state) }() // it has gone, or takes that
	e.shown, e.below = layout{}, ""
	s := session{Editor: e, first: first, next: next, past: len(e.history)}
	for {
		k, ok := e.keys.next()
		if !ok {
			s.draw(s.Hint(s.String()))
			b, err := e.more(ctx)
			if err != nil {
				s.leave("")
				return "", io.EOF
			}
			e.keys.bytes = append(e.keys.bytes, b...)
			continue
		}
		switch {
		case k.key == interrupt:
			s.leave("^C")
			return "", ErrInterrupted
		case k.key == remove && len(s.letters) == 0:
			s.leave("")
			return "", io.EOF
		case k.key == enter && e.Complete(s.String()):
			s.leave("")
			e.remember(s.String())
			return s.String(), nil
		}
		s.do(k)
	}
}

// Confirm asks a question and reports whether the answer is "y" or "yes". Any other line, Ctrl-C
// and the end of the input mean no. The answer is not added to the history.
func (e *Editor) Confirm(ctx context.Context, question string) bool {
	line := New(e.in, e.out)
	line.keys = e.keys // what was typed ahead
	answer, err := line.Read(ctx, question+" [y/N] ", "")
	e.keys = line.keys
	answer = strings.ToLower(strings.TrimSpace(answer))
	return err == nil && (answer == "y" || answer == "yes")
}

// more waits for what is typed. Nobody else reads the terminal: what comes after the end
// of ctx is lost with the process.
func (e *Editor) more(ctx context.Context) ([]byte, error) {
	type input struct {
		bytes []byte
		err   error
	}
	come := make(chan input, 1)
	go func() { // it ends with the process if nothing is typed any more
		b := make([]byte, 4<<10)
		n, err := e.in.Read(b)
		come <- input{b[:n], err}
	}()
	select {
	case i := <-come:
		return i.bytes, i.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// maxHistory bounds the texts that are remembered.
const maxHistory = 1000

func (e *Editor) remember(text string) {
	if strings.TrimSpace(text) == "" || e.Secret != nil && e.Secret(text) || len(e.history) > 0 && e.history[len(e.history)-1] == text {
		return
	}
	if len(e.history) == maxHistory {
		e.history = slices.Delete(e.history, 0, 1)
	}
	e.history = append(e.history, text)
}

// session is one text that is being typed.
type session struct {
	*Editor
	text
	first, next string
	past        int    // the place in history that is shown; its length: the text is new
	draft       string // the new one, while an old one is shown
	sought      string // what search looks for while it goes on
}

// do does what a key that does not end the text does.
func (s *session) do(k stroke) {
	if k.key != search {
		s.sought = ""
	}
	switch k.key {
	case enter:
		s.insert("\n")
	case up:
		if !s.row(-1) {
			s.recall(s.past - 1)
		}
	case down:
		if !s.row(1) {
			s.recall(s.past + 1)
		}
	case search:
		s.search()
	case wipe:
		fmt.Fprint(s.out, "\x1b[H\x1b[2J")
		s.shown = layout{}
	default:
		s.apply(k)
	}
}

// recall shows another text of history.
func (s *session) recall(place int) {
	if place < 0 || place > len(s.history) || place == s.past {
		return
	}
	if s.past == len(s.history) {
		s.draft = s.String()
	}
	if s.past = place; place == len(s.history) {
		s.set(s.draft)
		return
	}
	s.set(s.history[place])
}

// search recalls the last text that holds what was typed, and at each repetition the
// one before.
func (s *session) search() {
	s.sought = cmp.Or(s.sought, s.String())
	for place := s.past - 1; place >= 0; place-- {
		if strings.Contains(strings.ToLower(s.history[place]), strings.ToLower(s.sought)) {
			s.recall(place)
			return
		}
	}
}

// draw makes the terminal show the text, with a hint below.
func (s *session) draw(hint string) {
	width, height, err := term.GetSize(int(s.in.Fd()))
	if err != nil || width <= 0 || height <= 0 {
		width, height = 80, 24
	}
	if uniseg.StringWidth(hint) >= width {
		hint = "" // it would go on in another row
	}
	s.show(s.lay(width, s.first, s.next).window(height-1), hint)
}

// leave ends the display: what follows is written below the text.
func (s *session) leave(word string) {
	s.at = len(s.letters)
	s.draw("")
	fmt.Fprint(s.out, word+"\r\n")
}

// show replaces what is shown. What was added at the end is all that is written then:
// lines may be slow.
func (e *Editor) show(l layout, below string) {
	if added, ok := e.shown.grown(l); ok && e.below == "" && below == "" {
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
	if below != "" {
		b.WriteString("\r\n" + below)
		last++
	}
	move(last-l.y, "A")
	b.WriteString("\r")
	move(l.x, "C")
	fmt.Fprint(e.out, b.String())
	e.shown, e.below = l, below
}

// grown returns what was added to the last row since l was shown; false: something else
// has changed.
func (l layout) grown(now layout) (added string, ok bool) {
	n := len(l.rows) - 1
	if n < 0 || len(now.rows) != n+1 || l.y != n || now.y != n || !slices.Equal(l.rows[:n], now.rows[:n]) {
		return "", false
	}
	added, ok = strings.CutPrefix(now.rows[n], l.rows[n])
	// The cursor stood at the end, and does.
	return added, ok && l.atEnd() && now.atEnd()
}

func (l layout) atEnd() bool { return l.x == uniseg.StringWidth(l.rows[len(l.rows)-1]) }

// key is what a stroke does.
type key int

const (
	nothing key = iota // it belongs to no key that does something here
	insert             // the letters of stroke.text
	enter
	left
	right
	up
	down
	home
	end
	wordLeft
	wordRight
	backspace
	remove // the letter at the cursor; without any text the input ends (Ctrl-D)
	del    // the letter at the cursor
	cutToEnd
	cutToStart
	cutWord
	paste // what was cut last
	search
	wipe
	interrupt
)

// stroke is one key, or letters that came together.
type stroke struct {
	key  key
	text string
}

// controls are the keys that come as one byte, by the names that they have on a
// keyboard: Ctrl-A is 1.
var controls = map[byte]key{
	'A' - '@': home, 'B' - '@': left, 'C' - '@': interrupt, 'D' - '@': remove, 'E' - '@': end, 'F' - '@': right, 'H' - '@': backspace,
	'K' - '@': cutToEnd, 'L' - '@': wipe, 'N' - '@': down, 'P' - '@': up, 'R' - '@': search, 'U' - '@': cutToStart, 'W' - '@': cutWord, 'Y' - '@': paste,
	0x7f: backspace,
}

// sequences are those that come as ESC and more; ESC [ and ESC O begin the same.
var sequences = map[string]key{
	"[A": up, "[B": down, "[C": right, "[D": left, "[H": home, "[F": end,
	"[1~": home, "[7~": home, "[4~": end, "[8~": end, "[3~": del,
	"[1;5C": wordRight, "[1;5D": wordLeft, "[1;3C": wordRight, "[1;3D": wordLeft,
	"b": wordLeft, "f": wordRight, "\x7f": cutWord,
}

// decoder makes strokes of what a terminal sends. A letter or a sequence that has come
// in part waits for the rest: on slow lines bytes arrive one by one.
type decoder struct {
	bytes   []byte
	afterCR bool // a line feed that follows belongs to it
}

// next takes the next stroke; false: more has to come.
func (d *decoder) next() (s stroke, ok bool) {
	if len(d.bytes) == 0 {
		return s, false
	}
	n, first, afterCR := 1, d.bytes[0], d.afterCR
	switch {
	case first == '\x1b':
		s.key, n = escape(d.bytes)
	case first == '\r' || first == '\n' && !afterCR:
		s.key = enter
	case first == '\n':
	case first < ' ' && first != '\t' || first == 0x7f:
		s.key = controls[first]
	default:
		n = letters(d.bytes)
		s = stroke{insert, string(d.bytes[:n])}
	}
	if n == 0 {
		return stroke{}, false
	}
	d.bytes, d.afterCR = d.bytes[n:], first == '\r'
	return s, true
}

// letters counts the bytes of whole letters before the next key. Bytes that are no
// UTF-8 are letters, too: whoever reads the text finds them in it.
func letters(b []byte) (n int) {
	for n < len(b) && (b[n] >= ' ' && b[n] != 0x7f || b[n] == '\t') && utf8.FullRune(b[n:]) {
		_, size := utf8.DecodeRune(b[n:])
		n += size
	}
	return n
}

// maxSequence bounds a sequence: what is longer is none.
const maxSequence = 32

// escape reads a sequence that begins with ESC; n is zero while it is not whole.
func escape(b []byte) (k key, n int) {
	if len(b) < 2 {
		return nothing, 0
	}
	if b[1] != '[' && b[1] != 'O' {
		return sequences[string(b[1:2])], 2
	}
	// Parameters stand before the last byte, which is a letter or one of a few signs.
	last := slices.IndexFunc(b[2:min(len(b), maxSequence)], func(c byte) bool { return c >= '@' && c <= '~' })
	switch {
	case last < 0 && len(b) >= maxSequence:
		return nothing, 2
	case last < 0:
		return nothing, 0
	}
	return sequences["["+string(b[2:last+3])], last + 3
}
