package screen

import (
	"testing"
	"time"
)

func TestFormatDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-time.Second: "0 s", 999 * time.Millisecond: "0 s", 59 * time.Second: "59 s", 60 * time.Second: "1 min",
		61 * time.Second: "1 min 1 s", time.Hour + 59*time.Second: "1 h", 25 * time.Hour: "1 d 1 h",
	} {
		if got := FormatDuration(d); got != want {
			t.Errorf("%v: got %q, want %q", d, got, want)
		}
	}
}

// A long cell wraps and continues in its own column. No line has trailing spaces.
func TestTable(t *testing.T) {
	var p Page
	p.Table([][]string{
		{"name", "what"},
		{"a", "one two three four five six seven eight nine ten eleven twelve thirteen fourteen"},
		{"längste", ""},
		{"b", "\x1b[2J"},
	})
	const want = `
name     what
a        one two three four five six seven eight nine ten eleven twelve thirteen
         fourteen
längste
b        ·[2J
`
	if p.String() != want {
		t.Errorf("got\n%s\nwant\n%s", p.String(), want)
	}
}

func TestCount(t *testing.T) {
	for n, want := range map[any]string{0: "0 tables", uint64(1): "1 table", "1": "1 table", "1,001": "1,001 tables"} {
		if got := Count(n, "table"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPageKeepsOnlyItsOwnColours(t *testing.T) {
	p := Page{Paint: Paint{Colours: true}}
	p.Printf("%s %s\n", p.Paint.Bad("no"), "\x1b[2J\r\u009b\u202e")
	p.Wrapped("", "\x1b\u009b\u202e")
	if got, want := p.String(), red+"no"+reset+` \u001b[2J\u000d\u009b\u202e`+"\n···\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
