package requirements

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	rowName = regexp.MustCompile(`[BCD][1-9][0-9]?`)
	// testName matches the name of a test or of a subtest.
	testName = regexp.MustCompile(`(?m)^func Test\w+|(step\(t, |\.Run\()"[^"]+"`)
	// firstCell matches the first cell of a table line, which holds the IDs of requirement rows.
	firstCell = regexp.MustCompile(`(?m)^\|[^|]+`)
)

// TestEveryRow checks that every requirement row appears in the name of a test, or that decision
// 0022 explains why it has no test.
func TestEveryRow(t *testing.T) {
	exemptions, _, found := strings.Cut(readFile(t, "../../docs/internals/decisions/0022-replication-comparison.md"), "These are tested")
	files, err := filepath.Glob("*_test.go")
	if err != nil || !found {
		t.Fatalf("decision 0022 has both tables: %v; listing test files: %v", found, err)
	}
	names := firstCell.FindAllString(exemptions, -1)
	for _, file := range files {
		names = append(names, testName.FindAllString(readFile(t, file), -1)...)
	}
	covered := rowName.FindAllString(strings.Join(names, " "), -1)
	for guide, rows := range map[string]int{"B": 34, "C": 16, "D": 29} {
		for n := range rows {
			if row := fmt.Sprint(guide, n+1); !slices.Contains(covered, row) {
				t.Errorf("row %s has no test and no documented exemption", row)
			}
		}
	}
}
