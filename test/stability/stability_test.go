package stability

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

const (
	page     = "reference/stability.md"
	pagePath = "docs/" + page
	listPath = "testdata/names.txt"
)

var add = flag.Bool("add", false, "add new names to "+listPath+"; review the result with git diff")

func TestMain(m *testing.M) { os.Exit(programs.Main(m, "../..")) }

func TestStableNames(t *testing.T) {
	s := startSite(t)
	for _, kind := range []struct {
		name string
		read func(*testing.T) []string
	}{
		{"alarm", alarmCodes},
		{"alert", alertFields},
		{"column", s.columns},
		{"command", commands},
		{"error", errorCodes},
		{"exit", exitCodes},
		{"go", clientAPI},
		{"json", s.jsonFields},
		{"key", s.keys},
		{"lease", s.leaseVariables},
		{"metric", s.metrics},
		{"reserved", reservedWords},
	} {
		t.Run(kind.name, func(t *testing.T) { compare(t, kind.name, kind.read(t)) })
	}
}

// compare checks the names of one kind against the list. With -add, it first adds the new ones.
func compare(t *testing.T, kind string, names []string) {
	text, err := os.ReadFile(listPath)
	if err != nil {
		t.Fatal(err)
	}
	listed := slices.Collect(strings.Lines(string(text)))
	var found []string
	for _, name := range names {
		found = append(found, kind+" "+name+"\n")
	}

	if *add {
		listed = slices.Compact(slices.Sorted(slices.Values(slices.Concat(listed, found))))
		if err := os.WriteFile(listPath, []byte(strings.Join(listed, "")), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	ofKind := slices.DeleteFunc(listed, func(line string) bool { return !strings.HasPrefix(line, kind+" ") })
	if gone := without(ofKind, found); len(gone) > 0 {
		t.Errorf("%s promises these names, but they are gone or have changed. Restore them:\n%s", pagePath, strings.Join(gone, ""))
	}
	if added := without(found, ofKind); len(added) > 0 {
		t.Errorf("%s makes these new names stable. Exclude them there, or run go test ./test/stability -add:\n%s",
			pagePath, strings.Join(added, ""))
	}
}

// without returns the distinct elements of list that others lacks, in sorted order.
func without(list, others []string) []string {
	rest := slices.DeleteFunc(slices.Sorted(slices.Values(list)), func(s string) bool { return slices.Contains(others, s) })
	return slices.Compact(rest)
}

// exclusions returns a function that reports whether the page excludes a name from the promise. The page does so
// with a span of code. The reason for an exclusion may recommend stable names, so it does not count.
func exclusions(t *testing.T) (isExcluded func(name string) bool) {
	text := docs.Read(t, page+"#not-an-interface")
	for row := range strings.Lines(docs.Read(t, page+"#experimental")) {
		detail, _, _ := strings.Cut(row, " | ")
		text += detail
	}
	return func(name string) bool { return strings.Contains(text, "`"+name+"`") }
}
