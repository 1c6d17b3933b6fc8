package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// findInSource returns the first submatch of each match of pattern in this package's non-test code.
func findInSource(t *testing.T, pattern string) (found []string) {
	t.Helper()
	names, _ := filepath.Glob("*.go") // the pattern is valid
	for _, name := range slices.DeleteFunc(names, func(n string) bool { return strings.HasSuffix(n, "_test.go") }) {
		code, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(pattern).FindAllSubmatch(code, -1) {
			found = append(found, string(m[1]))
		}
	}
	if len(found) < 20 {
		t.Fatalf("%s matches only %v", pattern, found)
	}
	return found
}

func TestGrammarHasEveryStatement(t *testing.T) {
	statements, kinds := map[string]bool{}, map[ShowKind]bool{}
	for _, topic := range Grammar {
		for _, example := range slices.Concat(topic.Examples, topic.Unsupported) {
			s, err := Parse(example)
			if err != nil && (errcode.Of(err) != errcode.NotSupported || slices.Contains(topic.Examples, example)) {
				t.Errorf("%s: %v", example, err)
			}
			statements[fmt.Sprintf("%T", s)] = true
			if show, ok := s.(*Show); ok {
				kinds[show.Kind] = true
			}
		}
	}
	for _, name := range findInSource(t, `\*(\w+)\) Permissions\(\)`) {
		if !statements["*sql."+name] && name != "ExtendStables" { // it has no syntax of its own
			t.Errorf("Grammar has no example of %s", name)
		}
	}
	for _, s := range shows {
		if s.lists == "" && !kinds[s.kind] {
			t.Errorf("SHOW %v has no description in shows and no example in Topic.Unsupported", s.words)
		}
	}
}

// The manual mentions every keyword, option and type that the parser accepts.
func TestGrammarHasEveryKeyword(t *testing.T) {
	words := findInSource(t, `\bp\.(?:accept|expect|is|limit|privilege)\(("[^)]+")\)`)
	for name := range optionsByName {
		words = append(words, name)
	}
	for name := range typeNames {
		words = append(words, name)
	}
	for _, s := range new(Account).settings() {
		words = append(words, s.name)
	}
	word := regexp.MustCompile(`\w+`)
	named := word.FindAllString(manual(), -1)
	for _, w := range word.FindAllString(strings.ToUpper(strings.Join(words, " ")), -1) {
		if !slices.Contains(named, w) {
			t.Errorf("the parser accepts %s, but Grammar does not mention it", w)
		}
	}
	for _, row := range typeTable() {
		if row[1] == "" {
			t.Errorf("typeTexts lacks %s", row[0])
		}
	}
}

func TestManualMatchesGrammar(t *testing.T) {
	golden.Check(t, "../../../docs/reference/sql.md", []byte(manual()))
}

// manual returns the expected content of docs/reference/sql.md.
func manual() string {
	var b strings.Builder
	b.WriteString("# SQL\n\n<!-- From internal/sql/grammar.go, by: go test ./internal/sql -run Manual -golden -->\n\n" +
		"This page gives the syntax of every statement, with examples. The dialect is a subset of that of TDengine 3.x; see the\n" +
		"[limitations](limitations.md#sql-and-clients) and the [differences](tdengine.md). Run statements in the shell `tnode sql`, whose `help` shows the same text,\n" +
		"or post them to `/rest/sql`. [Concepts](../getting-started/overview.md#parts-of-a-cluster) defines terms such as vgroup, dnode and pipe.\n\n" +
		"In the syntax, `[x]` is optional, `{x | y}` is a choice, and `...` repeats the preceding item.\n")
	groups := map[string]string{ // of the table of contents, by their first topic
		"CREATE DATABASE": "Databases and tables",
		"INSERT":          "Writing and reading",
		"DELETE":          "Changing and deleting",
		"CREATE USER":     "Accounts",
		"CREATE PIPE":     "Replication between clusters",
		"CREATE DNODE":    "Cluster administration",
	}
	for _, topic := range Grammar {
		separator := ","
		if title, ok := groups[topic.Name]; ok {
			separator = "\n- **" + title + ":**"
		}
		fmt.Fprintf(&b, "%s\n  [%s](#%s)", separator, topic.Name, strings.ReplaceAll(fold(topic.Name), " ", "-"))
	}
	b.WriteString("\n")
	for _, topic := range Grammar {
		fmt.Fprintf(&b, "\n## %s\n\n%s%s\n", topic.Name, when(topic.Syntax != "", "```\n"+topic.Syntax+"\n```\n\n"), topic.Text)
		if topic.Table != nil {
			rows := topic.Table()
			fmt.Fprintf(&b, "\n| %s |\n%s|\n", strings.Join(rows[0], " | "), strings.Repeat("| --- ", len(rows[0])))
			for _, row := range rows[1:] {
				fmt.Fprintf(&b, "| `%s` | %s |\n", row[0], strings.Join(row[1:], " | "))
			}
		}
		b.WriteString(when(topic.Examples != nil, "\n```sql\n"+strings.Join(topic.Examples, ";\n")+";\n```\n"))
		b.WriteString(when(topic.Unsupported != nil, "\nNot in this version:\n\n- `"+strings.Join(topic.Unsupported, "`\n- `")+"`\n"))
	}
	return b.String()
}
