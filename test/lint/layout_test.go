package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
	"testing"
	"unicode/utf8"
)

// maxColumns limits the lines of the product's code. A tab counts as four columns.
const maxColumns = 140

// isProductCode reports whether file is Go code other than a test or a tool.
func isProductCode(file string) bool {
	isTest := isTestPackage(file) || strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/")
	return strings.HasSuffix(file, ".go") && !isTest && !strings.Contains("/"+file, "/tools/")
}

func TestLinesAreNarrow(t *testing.T) {
	eachLine(t, func(file string, number int, line string) {
		columns := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t")
		if columns > maxColumns && isProductCode(file) {
			t.Errorf("%s:%d: the line has %d columns; break it, or name a part of it", file, number, columns)
		}
	})
}

// A condition may declare variables and check an error. Any other change of state would be easy to overlook there.
func TestConditionsChangeNothing(t *testing.T) {
	files := token.NewFileSet()
	eachLine(t, func(file string, number int, _ string) {
		if number > 1 || !isProductCode(file) {
			return
		}
		f, err := parser.ParseFile(files, "../../"+file, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}

		ast.Inspect(f, func(n ast.Node) bool {
			if s, ok := n.(*ast.IfStmt); ok && changesVariable(s.Init) {
				t.Errorf("%s: move the assignment out of the condition", files.Position(s.Pos()))
			}
			return true
		})
	})
}

// changesVariable reports whether s changes an existing variable. An assignment whose last variable is an error does not count.
func changesVariable(s ast.Stmt) bool {
	switch s := s.(type) {
	case *ast.IncDecStmt:
		return true
	case *ast.AssignStmt:
		last, isName := s.Lhs[len(s.Lhs)-1].(*ast.Ident)
		isError := isName && strings.HasSuffix(strings.ToLower(last.Name), "err")
		return s.Tok != token.DEFINE && !isError
	}
	return false
}
