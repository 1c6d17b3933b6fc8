package lint

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// treePath matches a path or glob pattern of this tree in a document. It excludes a full stop that
// ends the sentence.
var treePath = regexp.MustCompile(`(?:^|[^\w./-])((?:arbitrator|cli|client|cmd|consensus|docs|internal|mnode|node|outcome|test|tools|vnode)(?:/[\w*-]+)+(?:\.(?:golden|go|md|txt|patch|mod|proto|py|svg|png))?)`)

// Every package or file that a document names exists.
func TestNamedPaths(t *testing.T) {
	names := 0
	for _, page := range markdownFiles(t) {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range treePath.FindAllStringSubmatch(string(b), -1) {
			names++
			found, err := filepath.Glob(filepath.Join("../..", m[1]))
			if err != nil || len(found) == 0 {
				t.Errorf("%s names %s, which does not exist", page, m[1])
			}
		}
	}
	if names < 50 {
		t.Errorf("only %d paths found: does the pattern still match?", names)
	}
}

// markdownFiles returns the paths of all Markdown files in the tree.
func markdownFiles(t *testing.T) []string {
	t.Helper()
	var list []string
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && strings.HasPrefix(d.Name(), ".") && path != "../..":
			return fs.SkipDir
		case path == "../../bin": // make test-packages puts a Debian system there
			return fs.SkipDir
		case d.Name() == "node_modules":
			return fs.SkipDir
		case filepath.Ext(path) == ".md":
			list = append(list, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(list) < 5 {
		t.Errorf("only %d pages found", len(list))
	}
	return list
}
