package golden

import (
	"os"
	"testing"
)

// failureRecorder records a call of Errorf instead of failing the test.
type failureRecorder struct {
	testing.TB
	failed bool
}

func (w *failureRecorder) Errorf(string, ...any) { w.failed = true }

func TestGoldenFlagDoesNotChangeFormats(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.Mkdir("testdata", 0o700); err != nil {
		t.Fatal(err)
	}
	defer func(was bool) { *rewrite = was }(*rewrite)
	*rewrite = true
	for _, c := range []struct{ name, recorded, now, want string }{
		{"the same", "\x01\x02", "\x01\x02", "\x01\x02"},
		{"other bytes", "\x01\x02", "\x01\x03", "\x01\x02"},
		{"more bytes", "\x00\n", "\x00\n\x01\n", "\x00\n"},
		{"an added line", "a\nc\n", "a\nb\nc\n", "a\nb\nc\n"},
		{"a longer line", "a\nc\n", "ab\nc\n", "a\nc\n"},
		{"a removed line", "a\nc\n", "a\n", "a\nc\n"},
	} {
		CheckFormat(t, c.name, []byte(c.recorded))
		w := &failureRecorder{TB: t}
		CheckFormat(w, c.name, []byte(c.now))
		if got, err := os.ReadFile("testdata/" + c.name); string(got) != c.want || w.failed != (c.now != c.want) {
			t.Errorf("%s: the file has %q, want %q; failed: %v, %v", c.name, got, c.want, w.failed, err)
		}
	}
}
