package edit

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/rivo/uniseg"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// typeInput feeds bytes to s in chunks of chunkSize and returns the resulting text.
func typeInput(s *session, bytes string, chunkSize int) string {
	for len(bytes) > 0 {
		n := min(chunkSize, len(bytes))
		s.keys.bytes = append(s.keys.bytes, bytes[:n]...)
		bytes = bytes[n:]
		for k, ok := s.keys.next(); ok; k, ok = s.keys.next() {
			s.handleKey(k)
		}
	}
	return s.String()
}

func newSession(out io.Writer, history ...string) *session {
	e := New(nil, out)
	e.history = history
	return &session{Editor: e, firstPrompt: "d> ", nextPrompt: "   -> ", historyIndex: len(history)}
}

// Text in any script arrives intact, regardless of how the input is split into chunks.
func TestUnicodeInput(t *testing.T) {
	for _, text := range []string{
		"INSERT INTO t VALUES (1, 'Müller ÄÖÜß ñ é ÿ \u0080 \u00ff')", "decomposed: e\u0301 u\u0308 o\u0302\u0323", "漢字 カナ 한국어", "emoji 👩‍👩‍👧 🇩🇪 👍🏽",
		"Ελληνικά кириллица עברית العربية हिन्दी ไทย", "a\tb", "\xfc is no UTF-8",
	} {
		for _, chunkSize := range []int{1, 2, 3, 7, 1 << 20} {
			if got := typeInput(newSession(io.Discard), text, chunkSize); got != text {
				t.Errorf("in chunks of %d: got %q, want %q", chunkSize, got, text)
			}
		}
	}
}

func TestKeys(t *testing.T) {
	history := []string{"SELECT 1", "DROP\nTABLE t", "select 'Zürich'"}
	for _, c := range []struct{ name, typed, want string }{
		{"line breaks of all kinds", "a\rb\nc\r\nd", "a\nb\nc\nd"},
		{"backspace deletes a whole grapheme", "xe\u0301\x7f漢\x7f👩‍👩‍👧\x08", "x"},
		{"an accent in the middle", "ea\x1b[D\u0301", "e\u0301a"},
		{"arrows", "ac\x1b[Db\x1bOC!", "abc!"},
		{"ends of the line", "b\ra\x01>\x05<\x1b[A\x1b[H(\x1b[F)", "(b)\n>a<"},
		{"delete", "abc\x1b[D\x1b[D\x1b[3~\x04", "a"},
		{"cut and paste", "SELECT über_uns\x17\x19\x19", "SELECT über_unsüber_uns"},
		{"to the ends", "abcd\x1b[D\x1b[D\x0b\x01\x19\x05\x15x", "x"},
		{"words", "ab cd\x1bb\x1bb-\x1bf+", "-ab+ cd"},
		{"history", "\x1b[A\x1b[A", "DROP\nTABLE t"},
		{"history and back", "new\x1b[A\x1b[A\x1b[A\x1b[B\x1b[B\x1b[B", "new"},
		{"search", "z\u00dc\x12", "select 'Zürich'"},
		{"repeated search", "select\x12\x12", "SELECT 1"},
		{"keys that do nothing", "a\x1b[15~\x1b[200~b\x1b[201~\x1b[1;2P\x07c", "abc"},
	} {
		for _, chunkSize := range []int{1, 1 << 20} {
			if got := typeInput(newSession(io.Discard, history...), c.typed, chunkSize); got != c.want {
				t.Errorf("%s, in chunks of %d: got %q, want %q", c.name, chunkSize, got, c.want)
			}
		}
	}
}

func TestSecretIsNotRemembered(t *testing.T) {
	e := New(nil, io.Discard)
	e.Secret = func(text string) bool { return text == "secret" }
	e.addHistory("plain")
	if e.addHistory("secret"); len(e.history) != 1 || e.history[0] != "plain" {
		t.Errorf("got %q, want only the plain one", e.history)
	}
}

// screen is a terminal that never scrolls.
type screen struct {
	cells [][]string
	y, x  int
}

func (s *screen) Write(b []byte) (int, error) {
	for rest := string(b); rest != ""; {
		switch {
		case strings.HasPrefix(rest, "\x1b["):
			last := strings.IndexFunc(rest[2:], func(r rune) bool { return r >= '@' }) + 2
			n, _ := strconv.Atoi(rest[2:last])
			switch rest[last] {
			case 'A':
				s.y -= n
			case 'C':
				s.x += n
			case 'J':
				s.cells = s.cells[:min(len(s.cells), s.y)]
			}
			rest = rest[last+1:]
		case rest[0] == '\r':
			s.x, rest = 0, rest[1:]
		case rest[0] == '\n':
			s.y, rest = s.y+1, rest[1:]
		default:
			grapheme, after, width, _ := uniseg.FirstGraphemeClusterInString(rest, -1)
			s.put(grapheme, width)
			rest = after
		}
	}
	return len(b), nil
}

func (s *screen) put(grapheme string, width int) {
	for len(s.cells) <= s.y {
		s.cells = append(s.cells, nil)
	}
	row := s.cells[s.y]
	for len(row) < s.x+width {
		row = append(row, "")
	}
	if width == 0 {
		row[s.x-1] += grapheme
	} else {
		row[s.x] = grapheme
	}
	s.cells[s.y], s.x = row, s.x+width
}

func (s *screen) String() string {
	rows := make([]string, len(s.cells))
	for i, row := range s.cells {
		rows[i] = strings.Join(row, "")
	}
	return fmt.Sprintf("%s\n%d:%d", strings.Join(rows, "\n"), s.y, s.x)
}

// Incremental drawing must produce the same screen and cursor position as a full redraw.
func TestScreen(t *testing.T) {
	const width = 20
	strokes := []string{"a", "ü", "漢", "e\u0301", " ", "👍🏽", "\r", "word ", "\x1b[A", "\x1b[B", "\x1b[C", "\x1b[D", "\x01", "\x05", "\x7f", "\x17", "\t", "\x0b", "\x07"}
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var got screen
		s := newSession(&got)
		for range 60 {
			typeInput(s, strokes[rng.IntN(len(strokes))], 100)
			l, hint := s.layOut(width, s.firstPrompt, s.nextPrompt), ""
			if rng.IntN(4) == 0 {
				hint = "a hint"
			}
			s.show(l, hint)
			var want screen
			rows := l.rows
			if hint != "" {
				rows = append(rows[:len(rows):len(rows)], hint)
			}
			io.WriteString(&want, strings.Join(rows, "\r\n"))
			want.y, want.x = l.y, l.x
			if got.String() != want.String() {
				t.Fatalf("seed %d: after %q got\n%s\nwant\n%s", seed, s.String(), &got, &want)
			}
		}
	}
}

// If the text is taller than the window, the visible rows include the cursor.
func TestWindow(t *testing.T) {
	l := layout{rows: []string{"0", "1", "2", "3", "4"}, y: 4}
	for _, c := range []struct {
		y, height int
		want      string
	}{{4, 9, "0 1 2 3 4"}, {4, 2, "3 4"}, {0, 2, "0 1"}, {2, 2, "1 2"}} {
		l.y = c.y
		w := l.window(c.height)
		if got := strings.Join(w.rows, " "); got != c.want || w.rows[w.y] != strconv.Itoa(c.y) {
			t.Errorf("row %d in %d: got %s with row %d, want %s", c.y, c.height, got, w.y, c.want)
		}
	}
}

// FuzzKeys checks that the resulting text does not depend on how the input is split into chunks.
func FuzzKeys(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("select 'Z\u00fcrich'\x1b[D\x7f\x12\x1b[A\r\n", uint8(3))
	f.Add("\x1b[1;5C\x1bOH\x1b\x7f\x17\x19e\u0301👩‍👩‍👧", uint8(1))
	f.Fuzz(func(t *testing.T, bytes string, chunkSize uint8) {
		history := []string{"SELECT 1", "DROP\nTABLE t"}
		whole := typeInput(newSession(io.Discard, history...), bytes, len(bytes))
		cut := typeInput(newSession(io.Discard, history...), bytes, int(chunkSize)+1)
		if cut != whole && utf8.ValidString(bytes) { // in invalid UTF-8, a control key may interrupt a character
			t.Errorf("%q in chunks of %d: got %q, want %q", bytes, int(chunkSize)+1, cut, whole)
		}
	})
}

func TestTab(t *testing.T) {
	for _, c := range []struct {
		typed, want string
		chunkSize   int
		listed      bool
	}{{"p\t", "pump", 1, false}, {"p\t\t", "pump", 1, true}, {"\tp", "\tp", 1, false}, {"p\t", "p\t", 10, false}} {
		var out strings.Builder
		s := newSession(&out)
		s.Suggest = func(before, _ string) (string, []string, bool) { return before, []string{"pumpä", "pumpö"}, true }
		if got := typeInput(s, c.typed, c.chunkSize); got != c.want || strings.Contains(out.String(), "pumpä  pumpö") != c.listed {
			t.Errorf("%+v: got %q, output %q", c, got, &out)
		}
	}
}
