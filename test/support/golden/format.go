package golden

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// CheckFormat is like Check, for bytes that other versions of the program read. The -golden flag
// creates a missing file and adds lines to a text listing, but never changes recorded content.
func CheckFormat(t testing.TB, name string, got []byte) (want []byte) {
	t.Helper()
	want, err := os.ReadFile(filepath.Join("testdata", name))
	if errors.Is(err, fs.ErrNotExist) || err == nil && preserves(got, want) {
		return Check(t, name, got)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Errorf("%s records a stable format, and -golden does not change it: keep a test that reads it, and record the new version of the format under another name (docs/internals/format/README.md):\n%s",
		name, difference(got, want))
	return want
}

// preserves reports whether got equals recorded, or is a text listing that contains all lines of
// recorded in order.
func preserves(got, recorded []byte) bool {
	if !isText(recorded) || !bytes.HasSuffix(recorded, []byte("\n")) {
		return bytes.Equal(got, recorded)
	}
	for line := range bytes.Lines(got) {
		recorded = bytes.TrimPrefix(recorded, line)
	}
	return len(recorded) == 0
}
