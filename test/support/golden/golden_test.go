package golden

import (
	"strings"
	"testing"
)

func TestDifferenceShowsOnlyTheChange(t *testing.T) {
	text, binary := strings.Repeat("same\n", 1000), strings.Repeat("\x00", 1600)
	for _, c := range []struct{ name, got, want, shown string }{
		{"a line", text + "new\n" + text, text + "old\n" + text, "-old\n+new\n"},
		{"the last newline", text + "end", text + "end\n", "\n-\n"},
		{"a byte", binary + "\x02" + binary, binary + "\x01" + binary, "+00000640  02 00"},
	} {
		diff := difference([]byte(c.got), []byte(c.want))
		if !strings.Contains(diff, c.shown) || strings.Count(diff, "\n") > 20 {
			t.Errorf("%s: want a few lines with %q, got %d:\n%.500s", c.name, c.shown, strings.Count(diff, "\n"), diff)
		}
	}
}
