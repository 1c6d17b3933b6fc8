// Package golden compares test output with reviewed files. It is used for formats, which must not
// change, and for user-visible output, which must change only on purpose.
package golden

import (
	"bytes"
	"encoding/hex"
	"flag"
	"os"
	"path/filepath"
	"testing"
	"unicode/utf8"

	"github.com/pmezard/go-difflib/difflib"
)

var rewrite = flag.Bool("golden", false, "rewrite the golden files; review the result with git diff")

// Check compares got with the named file in testdata, and returns the file's content. A difference
// fails the test but does not stop it. Use CheckFormat for on-disk and wire formats.
func Check(t testing.TB, name string, got []byte) (want []byte) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *rewrite {
		if err := os.WriteFile(path, got, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v: go test -golden writes it", err)
	}
	if bytes.Equal(got, want) {
		return want
	}
	t.Errorf("%s differs (go test -golden rewrites it):\n%s", path, difference(got, want))
	return want
}

// difference returns a unified diff from want to got. It compares hex dumps unless both are text.
func difference(got, want []byte) string {
	before, after := string(want), string(got)
	if !isText(got) || !isText(want) {
		before, after = hex.Dump(want), hex.Dump(got)
	}
	diff, _ := difflib.GetUnifiedDiffString(difflib.UnifiedDiff{ // cannot fail, because it writes to memory
		A: difflib.SplitLines(before), FromFile: "want",
		B: difflib.SplitLines(after), ToFile: "got",
		Context: 2,
	})
	return diff
}

func isText(b []byte) bool { return utf8.Valid(b) && bytes.IndexByte(b, 0) < 0 }
