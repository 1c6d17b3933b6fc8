package printable

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestLine(t *testing.T) {
	for in, want := range map[string]string{
		"Größe 7":                 "Größe 7",
		"a\x1b[2J\r\n\x00\x7fb":   "a [2J    b",
		"a\u009bb\u0085c":         "a b c",
		"\u202e\u2066\u200fa":     "   a",
		"a\u2028b\u2029":          "a b ",
		"a\x9bb":                  "a\ufffdb",
		strings.Repeat("x", 13):   "xxxxxxxxx...",
		strings.Repeat("ä", 7):    "ääää...",
		strings.Repeat("\xff", 5): "\ufffd\ufffd\ufffd...",
	} {
		if got := Line(in, 12); got != want {
			t.Errorf("Line(%q) = %q, want %q", in, got, want)
		}
	}
}

func FuzzLine(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("\u202e\u202e\u202e\u202e\u202e\u202e\xff", uint8(13))
	f.Fuzz(func(t *testing.T, s string, n uint8) {
		limit := 3 + int(n)
		got := Line(s, limit)
		if len(got) > limit || !utf8.ValidString(got) || strings.ContainsFunc(got, isUnsafe) || Line(got, limit) != got {
			t.Errorf("Line(%q, %d) = %q", s, limit, got)
		}
	})
}

func TestWriterKeepsJSON(t *testing.T) {
	const text = "a\x1b\x7f\u009b\u202e\nb"
	var out strings.Builder
	if err := json.NewEncoder(NewWriter(&out)).Encode(text); err != nil {
		t.Fatal(err)
	}
	if want := `"a\u001b\u007f\u009b\u202e\nb"` + "\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
