package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// pure lists the packages that have no side effects. They produce the same output for the same
// input, on every host and in the simulation.
var pure = []string{
	"consensus/core", "balance", "internal/lease", "vnode/block", "vnode/op", "mnode/meta", "mnode/command", "mnode/plan",
	"node/host/verdict", "node/query/expr",
}

// impureImports lists the packages, with their subpackages, that a pure package must not import.
var impureImports = []string{"context", "sync", "sync/atomic", "log/slog", "os", "net"}

// addressImports lists the exceptions: imports that a pure package uses only to parse addresses.
var addressImports = map[string][]string{"mnode/meta": {"net", "net/netip"}}

// clockFuncs lists the functions of package time that read or wait for the clock. Pure packages may
// use time values.
var clockFuncs = []string{"Now", "Since", "Until", "After", "AfterFunc", "Sleep", "Tick", "NewTimer", "NewTicker"}

func TestPurePackages(t *testing.T) {
	for _, p := range listPackages(t) {
		if !slices.Contains(pure, p.ImportPath) {
			continue
		}
		for _, imp := range p.Imports {
			if slices.Contains(addressImports[p.ImportPath], imp) {
				continue
			}
			if slices.ContainsFunc(impureImports, func(bad string) bool { return imp == bad || strings.HasPrefix(imp, bad+"/") }) {
				t.Errorf("%s must not import %s: it is a pure package", p.ImportPath, imp)
			}
		}
	}
	for _, name := range pure {
		files, err := filepath.Glob(filepath.Join("../..", name, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("no files of %s: %v", name, err)
		}
		for _, path := range files {
			if !strings.HasSuffix(path, "_test.go") {
				readsNoClock(t, path)
			}
		}
	}
}

func readsNoClock(t *testing.T, path string) {
	t.Helper()
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, imp := range f.Imports {
		if imp.Path.Value == `"time"` && imp.Name != nil {
			t.Errorf("%s: a pure package must not rename the import of time, or its clock calls cannot be found", fset.Position(imp.Pos()))
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			t.Errorf("%s: a pure package must not start a goroutine", fset.Position(n.Pos()))
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok && x.Name == "time" && slices.Contains(clockFuncs, n.Sel.Name) {
				t.Errorf("%s: a pure package must not use the clock: time.%s", fset.Position(n.Pos()), n.Sel.Name)
			}
		}
		return true
	})
}
