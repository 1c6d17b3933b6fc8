package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const securityPage = "../../docs/reference/security.md"

var (
	handleCall = regexp.MustCompile(`\.Handle\((?:"(/[^"]*)"|(\w+)),`)
	constants  = regexp.MustCompile(`(?m)^\s*(?:const )?(\w+)\s*= "(/[^"]*)"`)
)

// Every HTTP path that a data host serves appears in the manual's page on access control, so that
// adding a path requires a decision about its access.
func TestEveryPathIsInTheManual(t *testing.T) {
	page, err := os.ReadFile(securityPage)
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob("../../node/api/*.go")
	if err != nil {
		t.Fatal(err)
	}
	more, err := filepath.Glob("../../node/api/*/*.go")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, file := range append(files, more...) {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		code, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		paths := map[string]string{}
		for _, m := range constants.FindAllStringSubmatch(string(code), -1) {
			paths[m[1]] = m[2]
		}
		for _, m := range handleCall.FindAllStringSubmatch(string(code), -1) {
			path := strings.TrimSuffix(m[1]+paths[m[2]], "/")
			if path == "" {
				t.Errorf("%s: %s: cannot determine the path: use a literal, or a constant in the same file", file, m[0])
				continue
			}
			found++
			if !strings.Contains(string(page), path) {
				t.Errorf("%s serves %s, but docs/reference/security.md does not document its access", file, path)
			}
		}
	}
	if found < 5 {
		t.Errorf("only %d paths found", found)
	}
}

// Every row of the port table on that page names tests that exist.
func TestEveryPortHasItsTest(t *testing.T) {
	page, err := os.ReadFile(securityPage)
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| port |")
	table, _, _ = strings.Cut(table, "\n\n")
	rows := strings.Split(table, "\n")
	if len(rows) < 7 {
		t.Fatalf("%d rows: is this still the table of ports?", len(rows))
	}
	for _, row := range rows[2:] {
		cells := strings.Split(strings.Trim(row, "| "), " | ")
		for testRef := range strings.SplitSeq(cells[len(cells)-1], ", ") {
			if err := checkTestExists(testRef); err != nil {
				t.Errorf("%s: %v", cells[0], err)
			}
		}
	}
}
