package lint

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// A sourcePackage is a package as go list describes it.
type sourcePackage struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string // for the vendored packages of the standard library
	Standard        bool
}

// importerFunc implements types.Importer.
type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// The README's first command must compile on a Mac. This test checks the types of both programs and of their
// dependencies, which takes seconds. Compiling them takes minutes, so only "make test-release" does that.
func TestProgramsCompileForMacOS(t *testing.T) {
	if testing.Short() {
		t.Skip("it reads the source of all dependencies")
	}
	list := exec.Command("go", "list", "-C", "../..", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap,Standard", "./cmd/...")
	list.Env = append(os.Environ(), "GOOS=darwin", "GOARCH=arm64", "CGO_ENABLED=0")
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}

	// go list prints each package after its dependencies.
	files := token.NewFileSet()
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p sourcePackage
		if err := decoder.Decode(&p); err != nil {
			t.Fatal(err)
		}
		if checked[p.ImportPath] == nil {
			checked[p.ImportPath] = checkTypes(t, p, files, checked)
		}
	}

	for _, program := range []string{"cmd/tnode", "cmd/tarbitrator"} {
		if checked[module+program] == nil {
			t.Errorf("%s was not checked", program)
		}
	}
}

// checkTypes reports the type errors of p. checked holds its dependencies.
func checkTypes(t *testing.T, p sourcePackage, files *token.FileSet, checked map[string]*types.Package) *types.Package {
	var syntax []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		syntax = append(syntax, file)
	}

	config := types.Config{
		IgnoreFuncBodies: p.Standard,
		Sizes:            types.SizesFor("gc", "arm64"),
		Error:            func(err error) { t.Error(err) },
		Importer: importerFunc(func(path string) (*types.Package, error) {
			if vendored, ok := p.ImportMap[path]; ok {
				path = vendored
			}
			return checked[path], nil
		}),
	}
	result, _ := config.Check(p.ImportPath, files, syntax, nil) // config.Error has reported the error
	return result
}
