// Package golden compares what a program writes with files that somebody has looked
// at: formats that stay as they are, screens that change on purpose only. It serves
// tests.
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

var rewrite = flag.Bool("golden", false, "write the golden files again, to be looked at with git diff")

// Check compares got with the file of that name in testdata, and returns what the
// file has. A difference fails the test, which goes on. Formats use Promise.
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
	t.Errorf("%s differs (go test -golden writes it again): %s", path, difference(got, want))
	return want
}

func difference(got, want []byte) string {
	if utf8.Valid(got) && utf8.Valid(want) {
		return fmt.Sprintf("got\n%s\nwant\n%s", got, want)
	}
	return fmt.Sprintf("got\n%x\nwant\n%x", got, want)
}
