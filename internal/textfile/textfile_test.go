package textfile

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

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
