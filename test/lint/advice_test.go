package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// riskyAdvice matches advice that can lose data if an operator follows it in the wrong situation.
var riskyAdvice = regexp.MustCompile(`RESTORE DNODE|\bDROP (DNODE|DATABASE)|PURGE DATABASE|--new-cluster|start --trust-directory|--[a-z-]+-is-lost|\baside\b|empty (it|its|the|one|directory)\b|lost for good|permanently lost|give up that range|[Ss]top (it|tnode|that|this|the other)\b|replace (its|the) disk|kill this|free space|remove that directory`)

// excerpt matches the first column of a row in the manual's table of such advice.
var excerpt = regexp.MustCompile("^\\| `([^`]+)`")

// docs/internals/advice.md lists every risky message of the product, with the checks that precede it,
// and lists no message that the product lacks.
func TestAdviceIsExplained(t *testing.T) {
	manual, err := os.ReadFile("../../docs/internals/advice.md")
	if err != nil {
		t.Fatal(err)
	}
	explained := map[string]bool{} // whether a string literal contains the excerpt
	for line := range strings.Lines(string(manual)) {
		if m := excerpt.FindStringSubmatch(line); m != nil {
			explained[m[1]] = false
		}
	}
	for _, text := range stringLiterals(t) {
		if !riskyAdvice.MatchString(text.value) {
			continue
		}
		found := false
		for phrase := range explained {
			if strings.Contains(text.value, phrase) {
				explained[phrase], found = true, true
			}
		}
		if !found {
			t.Errorf("%s: docs/internals/advice.md does not say what is checked before this is shown: %q", text.pos, text.value)
		}
	}
	for phrase, used := range explained {
		if !used {
			t.Errorf("docs/internals/advice.md explains %q, which no message contains", phrase)
		}
	}
}

// statementAdvice matches advice to use TDengine's statements for a task that has a command.
var statementAdvice = regexp.MustCompile(`(?i)\b(run|use|with|prints an?) (CREATE DNODE|RESTORE DNODE|ALTER USER \S+ PASS)`)

func TestMessagesAdviseOneWay(t *testing.T) {
	for _, text := range stringLiterals(t) {
		if statementAdvice.MatchString(text.value) {
			t.Errorf("%s: advise tnode join or tnode password instead: %q", text.pos, text.value)
		}
	}
}

type literal struct{ value, pos string }

// stringLiterals returns the string literals in the product's code.
func stringLiterals(t *testing.T) (all []literal) {
	t.Helper()
	var names []string
	eachLine(t, func(file string, number int, _ string) {
		if number == 1 && strings.HasSuffix(file, ".go") {
			names = append(names, file)
		}
	})
	files := token.NewFileSet()
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") || strings.HasPrefix(name, "test/") || strings.HasPrefix(name, "tools/") || strings.HasPrefix(name, "internal/sql/") {
			continue
		}
		f, err := parser.ParseFile(files, "../../"+name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(f, func(n ast.Node) bool {
			text, isText := literalText(n)
			if isText {
				all = append(all, literal{text, files.Position(n.Pos()).String()})
			}
			return !isText
		})
	}
	return all
}

// literalText returns the text of a string literal, or of several that are joined with +.
func literalText(n ast.Node) (text string, ok bool) {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(n.Value)
		return text, n.Kind == token.STRING && err == nil
	case *ast.BinaryExpr:
		left, leftOK := literalText(n.X)
		right, rightOK := literalText(n.Y)
		return left + right, n.Op == token.ADD && leftOK && rightOK
	}
	return "", false
}
