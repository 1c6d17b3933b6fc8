package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const accessRules = "../../node/access/hosttest/testdata/rules.txt"

var (
	handleCall = regexp.MustCompile(`\.Handle\((?:"(/[^"]*)"|(\w+)),`)
	constants  = regexp.MustCompile(`(?m)^\s*(?:const )?(\w+)\s*= "(/[^"]*)"`)
)

// Every HTTP path that a data host serves appears in the table of access rules, so that
// adding a path requires a decision about its access.
func TestEveryPathHasAnAccessRule(t *testing.T) {
	rules, err := os.ReadFile(accessRules)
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
			if !strings.Contains(string(rules), path) {
				t.Errorf("%s serves %s, but %s has no rule for it", file, path, accessRules)
			}
		}
	}
	if found < 5 {
		t.Errorf("only %d paths found", found)
	}
}

// Every row of the manual's port table has tests that exist.
func TestEveryPortHasItsTest(t *testing.T) {
	checkRows(t, "reference/security.md#ports", "testdata/ports.txt")
}
