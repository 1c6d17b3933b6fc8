package lint

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// searchesText matches a search in the text of an error or of a reason.
var searchesText = regexp.MustCompile(`strings\.(Contains|Has|Cut|Index)\w*\([\w.]*\b(?i:error\(\)|reason|why|what|fault),`)

// wirePhrasesFile is the one exception: two phrases are part of the wire format of level 0.
const wirePhrasesFile = "consensus/peer/stalecause.go"

// Code must branch on values, not on message text, so that messages are free to change.
func TestReasonsAreNotParsed(t *testing.T) {
	exempt := 0
	eachLine(t, func(file string, number int, line string) {
		switch {
		case isTestPackage(file), strings.HasSuffix(file, "_test.go"), !searchesText.MatchString(line):
		case file == wirePhrasesFile:
			exempt++
		default:
			t.Errorf("%s:%d: searches a message text; use a sentinel or typed value for the cause", file, number)
		}
	})
	if exempt != 2 {
		t.Errorf("%s: got %d searches, want 2", wirePhrasesFile, exempt)
	}
}

// eachLine calls visit for every line of all text files, except this one and the generated man pages.
func eachLine(t *testing.T, visit func(file string, number int, line string)) {
	t.Helper()
	tree := os.DirFS("../..")
	err := fs.WalkDir(tree, ".", func(file string, d fs.DirEntry, err error) error {
		switch ext := path.Ext(file); {
		case err != nil:
			return err
		case d.IsDir() && file != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "bin" || d.Name() == "node_modules"):
			return fs.SkipDir
		case !d.Type().IsRegular(), ext == ".8", file == "test/lint/words_test.go":
			return nil
		}
		text, err := fs.ReadFile(tree, file)
		if !utf8.Valid(text) {
			return err
		}
		for i, line := range strings.Split(string(text), "\n") {
			visit(file, i+1, line)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
