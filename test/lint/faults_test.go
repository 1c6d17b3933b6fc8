package lint

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
)

// Every row of the fault tables has tests that exist, and every test in test/faults has a row.
func TestEveryFaultHasItsTest(t *testing.T) {
	named := checkRows(t, "reference/faults.md", "testdata/faults.txt")
	for _, name := range testsIn(t, "../faults") {
		if !named["test test/faults "+name] {
			t.Errorf("test/faults %s has no row in testdata/faults.txt", name)
		}
	}
}

// tableHeader matches the header of a Markdown table, with the line below it.
var tableHeader = regexp.MustCompile(`(?m)^\|.*\n\| --- .*\n`)

// checkRows checks that a file lists existing tests for exactly the table rows of a page or section,
// and returns these tests. The file has the first cell of each row on a line, and below it an
// indented line for each test. Lines that start with # are comments.
func checkRows(t *testing.T, page, file string) (named map[string]bool) {
	t.Helper()
	list, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	named = map[string]bool{}
	tested := map[string]bool{}
	row := ""
	for line := range strings.Lines(string(list)) {
		switch text := strings.TrimSpace(line); {
		case text == "", line[0] == '#':
		case line[0] == '\t':
			named[text], tested[row] = true, true
			if err := checkTestExists(text); err != nil {
				t.Errorf("%s: %s: %v", file, row, err)
			}
		default:
			row = text
		}
	}
	for line := range strings.Lines(tableHeader.ReplaceAllString(docs.Read(t, page), "")) {
		cells, isRow := strings.CutPrefix(line, "| ")
		row, _, _ := strings.Cut(cells, " | ")
		if isRow && !tested[row] {
			t.Errorf("%s lists no test for the row %q of %s", file, row, page)
		}
		delete(tested, row)
	}
	for row := range tested {
		t.Errorf("%s lists %q, which is no row of %s", file, row, page)
	}
	return named
}

// checkTestExists returns an error unless the test that a reference names exists. A reference has the
// form "test DIR NAME" or "scenario NAME".
func checkTestExists(testRef string) error {
	switch words := strings.Fields(testRef); {
	case len(words) == 3 && words[0] == "test":
		return contains("../../"+words[1]+"/*_test.go", "func "+words[2]+"(")
	case len(words) == 2 && words[0] == "scenario":
		return contains("../../test/sim/*.go", `"`+words[1]+`"`)
	}
	return fmt.Errorf("%q names no test", testRef)
}

func contains(pattern, text string) error {
	files, err := filepath.Glob(pattern)
	if err != nil {
		return err
	}
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			return err
		}
		if strings.Contains(string(b), text) {
			return nil
		}
	}
	return fmt.Errorf("no %s in %s", text, pattern)
}

var testFunction = regexp.MustCompile(`(?m)^func (Test[A-Z]\w*)\(t \*testing\.T\)`)

func testsIn(t *testing.T, dir string) (names []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no tests in %s: %v", dir, err)
	}
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range testFunction.FindAllStringSubmatch(string(b), -1) {
			names = append(names, m[1])
		}
	}
	return names
}
