package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// go doc joins the comments that touch the package clauses of all files. So that it prints only the
// overview, exactly one file of a package has such a comment, which begins with the package's name.
func TestPackageDocs(t *testing.T) {
	documented := map[string][]string{} // the files with a package comment, by directory
	eachLine(t, func(file string, number int, _ string) {
		if number > 1 || path.Ext(file) != ".go" {
			return
		}
		f, err := parser.ParseFile(token.NewFileSet(), filepath.Join("../..", file), nil, parser.PackageClauseOnly|parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		dir := path.Dir(file)
		files := documented[dir]
		if f.Doc.Text() != "" {
			files = append(files, file)
			checkPackageComment(t, file, f)
		}
		documented[dir] = files
	})
	for dir, files := range documented {
		if len(files) != 1 {
			t.Errorf("%s has package comments in %v, want exactly one: put a comment about one file below its imports", dir, files)
		}
	}
	if len(documented) < 100 {
		t.Errorf("only %d packages found", len(documented))
	}
}

func checkPackageComment(t *testing.T, file string, f *ast.File) {
	t.Helper()
	want := "Package " + f.Name.Name + " "
	if f.Name.Name == "main" {
		want = "Command " + path.Base(path.Dir(file)) + " "
	}
	if !strings.HasPrefix(f.Doc.Text(), want) {
		t.Errorf("%s: the package comment must begin with %q", file, want)
	}
}
