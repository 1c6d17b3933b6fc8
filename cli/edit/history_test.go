package edit

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestHistoryFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "history")
	os.WriteFile(path, []byte(strings.Repeat("x", 3*maxHistoryBytes)+"\n"), 0o600)
	var e *Editor
	for _, text := range []string{"a\n\"b\"", "secret", "c", ""} {
		e = New(nil, io.Discard)
		e.Secret = func(s string) bool { return s == "secret" }
		if err := e.OpenHistory(path); err != nil {
			t.Fatal(err)
		}
		e.addHistory(text)
	}
	if info, _ := os.Stat(path); !slices.Equal(e.history, []string{"a\n\"b\"", "c"}) || info.Mode() != 0o600 || info.Size() > 2*maxHistoryBytes {
		t.Errorf("history %q, mode %v, %d bytes", e.history, info.Mode(), info.Size())
	}
}

func FuzzHistory(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("\"a\n\xff")
	f.Fuzz(func(t *testing.T, text string) {
		if got := parseHistory(fmt.Sprintf("%s\n%q\n", text, text)); got[len(got)-1] != text {
			t.Errorf("got %q", got)
		}
	})
}
