// Package golden compares test output with reviewed files. It is used for formats, which must not
// change, and for user-visible output, which must change only on purpose.
package golden

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"unicode/utf8"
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
	t.Errorf("%s differs (go test -golden rewrites it): %s", path, difference(got, want))
	return want
}

func difference(got, want []byte) string {
	if utf8.Valid(got) && utf8.Valid(want) {
		return fmt.Sprintf("got\n%s\nwant\n%s", got, want)
	}
	return fmt.Sprintf("got\n%x\nwant\n%x", got, want)
}
