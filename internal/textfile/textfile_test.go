package textfile

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"

	"golang.org/x/text/encoding/charmap"
)

func TestReadAll(t *testing.T) {
	for file, want := range map[string]string{
		"":                              "",
		"a":                             "a",
		"a\r\n\ufeffb\n\ufeffc":         "a\nb\nc",
		"\ufeff":                        "",
		"\ufeffé\r\nb\rc\n\r":           "é\nb\nc\n\n",
		"\xff\xfe\xe9\x00\r\x00\n\x00":  "é\n",
		"\xfe\xff\x00\xe9\x00\r\x00b":   "é\nb",
		"not UTF-8: \xe9, later \ufeff": "not UTF-8: \xe9, later \ufeff",
	} {
		if got, err := ReadAll(iotest.OneByteReader(strings.NewReader(file))); got != want || err != nil {
			t.Errorf("%q: got %q and %v, want %q", file, got, err, want)
		}
	}
}

func TestMarkOverridesFallback(t *testing.T) {
	for _, file := range []string{"\xe9\r", "\ufeffé\r", "\xff\xfe\xe9\x00\r\x00"} {
		if got, err := io.ReadAll(NewReader(strings.NewReader(file), charmap.Windows1252)); string(got) != "é\r" || err != nil {
			t.Errorf("%q: got %q and %v", file, got, err)
		}
	}
}

func TestLineEnd(t *testing.T) {
	for text, want := range map[string]int{"": 0, "a\n": 0, "\n\r": 1, "\r": 1, "\r\r\n": 1, "\r\na": 2} {
		if got := LineEnd(text); got != want {
			t.Errorf("%q: got %d, want %d", text, got, want)
		}
	}
}

func TestFirstLineDoesNotWait(t *testing.T) {
	for _, file := range []string{"key\n", "\ufeffkey\r\n", "key\rb\n", "\xff\xfek\x00e\x00y\x00\r\x00\n\x00"} {
		if got, err := FirstLine(io.MultiReader(strings.NewReader(file), iotest.ErrReader(io.ErrNoProgress))); got != "key" || err != nil {
			t.Errorf("%q: got %q and %v", file, got, err)
		}
	}
}

// A text reads the same in each encoding with a byte order mark, and its first line is that of the whole.
func FuzzText(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("a\r\n\ufeffÖl\r𝄞\n")
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := ReadAll(strings.NewReader(text)); err != nil || !utf8.ValidString(text) {
			return
		}
		want, _ := ReadAll(strings.NewReader(Mark + text))
		for _, order := range []unicode.Endianness{unicode.LittleEndian, unicode.BigEndian} {
			saved, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(text)
			got, err := ReadAll(strings.NewReader(saved))
			line, lineErr := FirstLine(strings.NewReader(saved))
			first, _, _ := strings.Cut(want, "\n")
			if err != nil || lineErr != nil || got != want || line != first || strings.Contains(got, "\r") {
				t.Errorf("got %q, %q, %v and %v, want %q", got, line, err, lineErr, want)
			}
		}
	})
}
