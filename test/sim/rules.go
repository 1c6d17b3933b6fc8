package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// rulesFile states the rules and names the test of each.
const rulesFile = "docs/internals/quorum.md"

// allRules lists the required rules: R1 to R61, R10b and R11b.
func allRules() []string {
	var list []string
	for n := uint64(1); n <= 61; n++ {
		list = append(list, "R"+itoa(n))
		if n == 10 || n == 11 {
			list = append(list, "R"+itoa(n)+"b")
		}
	}
	return list
}

// printRules prints the table of rules and their tests. It returns an error if a rule is not
// stated, has no test, or names a test that does not exist.
func printRules(out io.Writer, file string) error {
	root := filepath.Join(filepath.Dir(file), "../..")
	stated, guards, err := readRules(file)
	if err != nil {
		return err
	}
	var bad []string
	unbuilt := 0
	for _, r := range allRules() {
		g := guards[r]
		switch {
		case !stated[r]:
			bad = append(bad, r+" is not stated")
		case g == "":
			bad = append(bad, r+" has no test")
		case strings.HasPrefix(g, "not built"):
			unbuilt++
		default:
			for guard := range strings.SplitSeq(g, ", ") {
				if err := checkGuard(root, guard); err != nil {
					bad = append(bad, fmt.Sprintf("%s: %v", r, err))
				}
			}
		}
		fmt.Fprintf(out, "%-5s %s\n", r, g)
	}
	fmt.Fprintf(out, "%d rules, %d of them not built yet\n", len(allRules()), unbuilt)
	if len(bad) > 0 {
		return fmt.Errorf("%s: %s", file, strings.Join(bad, "; "))
	}
	return nil
}

var (
	statement = regexp.MustCompile(`^\*\*(R\d+b?)\.\*\* \S`)
	row       = regexp.MustCompile(`^\| (R\d+b?) \| (.*) \|$`)
)

// readRules returns the rules that the file states and the tests that it names for each.
func readRules(file string) (stated map[string]bool, guards map[string]string, err error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, nil, fmt.Errorf("open the rules (run it from the root of the tree): %w", err)
	}
	defer f.Close()
	stated, guards = map[string]bool{}, map[string]string{}
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if m := statement.FindStringSubmatch(lines.Text()); m != nil {
			stated[m[1]] = true
		}
		if m := row.FindStringSubmatch(lines.Text()); m != nil {
			guards[m[1]] = strings.TrimSpace(m[2])
		}
	}
	if err := lines.Err(); err != nil {
		return nil, nil, fmt.Errorf("read the rules: %w", err)
	}
	return stated, guards, nil
}

// checkGuard returns an error unless the test that a rule names exists.
func checkGuard(root, guard string) error {
	kind, rest, _ := strings.Cut(guard, " ")
	name, planted := strings.CutPrefix(guard, "planted/")
	switch {
	case planted:
		_, err := os.Stat(filepath.Join(root, "test/sim/planted", name+".patch"))
		return err
	case kind == "scenario":
		_, err := find(rest)
		return err
	case kind == "story":
		_, err := os.Stat(filepath.Join(root, rest))
		return err
	case kind == "test":
		dir, test, _ := strings.Cut(rest, " ")
		return checkTest(filepath.Join(root, dir), test)
	}
	return fmt.Errorf("%q does not name a test", guard)
}

func checkTest(dir, test string) error {
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return err
	}
	found := slices.ContainsFunc(files, func(f string) bool {
		b, err := os.ReadFile(f)
		return err == nil && strings.Contains(string(b), "func "+test+"(")
	})
	if !found {
		return fmt.Errorf("no %s in %s", test, dir)
	}
	return nil
}
