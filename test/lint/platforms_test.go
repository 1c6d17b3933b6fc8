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
	"strings"
	"testing"
)

// A sourcePackage is a package as go list describes it.
type sourcePackage struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string // for vendored packages, and for those that are compiled again for a test
	Standard        bool
}

// importerFunc implements types.Importer.
type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// A platform is a target of the compiler. The tests in this file check only the types for it, which takes seconds.
// Compiling takes minutes, so only "make test-release" does that.
type platform struct{ os, arch string }

// The README's first command must compile on a Mac.
func TestProgramsCompileForMacOS(t *testing.T) {
	t.Parallel()
	checked := platform{"darwin", "arm64"}.check(t, "./cmd/...")
	for _, program := range []string{"cmd/tnode", "cmd/tarbitrator"} {
		if checked[module+program] == nil {
			t.Errorf("%s was not checked", program)
		}
	}
}

// "make test-release" runs the tests of the arbitrator's packages on 32-bit ARM.
func TestArbitratorTestsCompileForARM(t *testing.T) {
	t.Parallel()
	arm := platform{"linux", "arm"}
	linked := arm.list(t, "-deps", "-f", "{{if and .Module .Module.Main}}{{.ImportPath}}{{end}}", "./cmd/tarbitrator")
	checked := arm.check(t, append([]string{"-test"}, strings.Fields(string(linked))...)...)
	if withTests := module + "internal/wal [" + module + "internal/wal.test]"; checked[withTests] == nil {
		t.Errorf("%s was not checked", withTests)
	}
}

// list returns the output of go list for the platform.
func (target platform) list(t *testing.T, args ...string) []byte {
	if testing.Short() {
		t.Skip("it reads the source of all dependencies")
	}
	list := exec.Command("go", append([]string{"list", "-C", "../.."}, args...)...)
	list.Env = append(os.Environ(), "GOOS="+target.os, "GOARCH="+target.arch, "CGO_ENABLED=0")
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// check reports the type errors of the packages that args select, and of their dependencies. It returns them by import path.
func (target platform) check(t *testing.T, args ...string) map[string]*types.Package {
	out := target.list(t, append([]string{"-deps", "-json=ImportPath,Dir,GoFiles,ImportMap,Standard"}, args...)...)

	// go list prints each package after its dependencies.
	files := token.NewFileSet()
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p sourcePackage
		if err := decoder.Decode(&p); err != nil {
			t.Fatal(err)
		}
		isGeneratedMain := strings.HasSuffix(p.ImportPath, ".test")
		if checked[p.ImportPath] == nil && !isGeneratedMain {
			checked[p.ImportPath] = target.checkTypes(t, p, files, checked)
		}
	}
	return checked
}

// checkTypes reports the type errors of p. checked holds its dependencies.
func (target platform) checkTypes(t *testing.T, p sourcePackage, files *token.FileSet, checked map[string]*types.Package) *types.Package {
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
		Sizes:            types.SizesFor("gc", target.arch),
		Error:            func(err error) { t.Error(err) },
		Importer: importerFunc(func(path string) (*types.Package, error) {
			if actual, ok := p.ImportMap[path]; ok {
				path = actual
			}
			return checked[path], nil
		}),
	}
	result, _ := config.Check(p.ImportPath, files, syntax, nil) // config.Error has reported the error
	return result
}
