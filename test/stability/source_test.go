package stability

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
)

// This file reads the names that no program prints from the source code.

// readPackage returns the exported declarations of the package in a directory of the module.
func readPackage(t *testing.T, dir string) *doc.Package {
	paths, err := filepath.Glob(filepath.Join("../..", dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	positions := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		file, err := parser.ParseFile(positions, path, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}

	p, err := doc.NewFromFiles(positions, files, dir)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// clientAPI returns the declarations of package client that are not marked as unstable.
func clientAPI(t *testing.T) []string {
	p := readPackage(t, "client")
	names := slices.Concat(values(p.Consts), values(p.Vars), functions(p.Funcs))
	for _, typ := range p.Types {
		if !isUnstable(typ.Doc) {
			names = slices.Concat(names, definition(typ), values(typ.Consts), values(typ.Vars), functions(typ.Methods))
		}
		names = append(names, functions(typ.Funcs)...) // go/doc lists a function under the type that it returns
	}
	return names
}

func isUnstable(comment string) bool { return strings.Contains(comment, "\nUnstable: ") }

// definition returns a type with its exported fields.
func definition(typ *doc.Type) []string {
	underlying := typ.Decl.Specs[0].(*ast.TypeSpec).Type
	structure, ok := underlying.(*ast.StructType)
	if !ok {
		return []string{"type " + typ.Name + " " + types.ExprString(underlying)}
	}

	names := []string{"type " + typ.Name + " struct"}
	for _, field := range structure.Fields.List {
		for _, name := range field.Names {
			names = append(names, "field "+typ.Name+"."+name.Name+" "+typeString(field.Type))
		}
	}
	return names
}

// values returns variables, and constants with their values.
func values(groups []*doc.Value) (names []string) {
	for _, group := range groups {
		if isUnstable(group.Doc) {
			continue
		}
		for _, spec := range group.Decl.Specs {
			spec := spec.(*ast.ValueSpec)
			for i, name := range spec.Names {
				text := group.Decl.Tok.String() + " " + name.Name
				if group.Decl.Tok == token.CONST && i < len(spec.Values) {
					text += " = " + types.ExprString(spec.Values[i])
				}
				names = append(names, text)
			}
		}
	}
	return names
}

// functions returns functions or methods with their signatures.
func functions(list []*doc.Func) (names []string) {
	for _, f := range list {
		if isUnstable(f.Doc) {
			continue
		}
		name := f.Name
		if f.Recv != "" {
			name = "(" + f.Recv + ")." + name
		}
		names = append(names, "func "+name+strings.TrimPrefix(typeString(f.Decl.Type), "func"))
	}
	return names
}

// typeString formats a type without the names of parameters, which callers do not depend on. It modifies typ.
func typeString(typ ast.Expr) string {
	if signature, ok := typ.(*ast.FuncType); ok {
		removeNames(signature.Params)
		removeNames(signature.Results)
	}
	return types.ExprString(typ)
}

func removeNames(parameters *ast.FieldList) {
	if parameters == nil {
		return
	}
	var unnamed []*ast.Field
	for _, p := range parameters.List {
		unnamed = append(unnamed, slices.Repeat([]*ast.Field{{Type: p.Type}}, max(1, len(p.Names)))...)
	}
	parameters.List = unnamed
}

// errorCodes returns the numbers of the error codes. Their Go names are internal.
func errorCodes(t *testing.T) (names []string) {
	for _, constant := range values(readPackage(t, "internal/errcode").Consts) {
		if _, value, _ := strings.Cut(constant, " = "); strings.HasPrefix(value, "0x") {
			names = append(names, value)
		}
	}
	return names
}

// reservedWords returns the reserved words of SQL as a single name, because a further word breaks the promise:
// a table or column of that name would need quotes.
func reservedWords(t *testing.T) []string {
	m := regexp.MustCompile("var reserved = [^`]*`([^`]*)`").FindStringSubmatch(docs.Read(t, "../internal/sql/parser.go"))
	if m == nil {
		t.Fatal("internal/sql/parser.go does not declare the variable reserved")
	}
	return []string{strings.Join(slices.Sorted(strings.FieldsSeq(m[1])), " ")}
}
