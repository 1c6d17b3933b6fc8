package sql

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// The permissions of a statement cover every table that it names, or that table's database. The
// test finds the tables by reflection, so it also covers fields that are added later.
func TestPermissionsCoverEveryTable(t *testing.T) {
	files, err := filepath.Glob("testdata/statements/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	parsed := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.SplitSeq(string(text), "\n") {
			s, err := Parse(line)
			if err != nil {
				continue
			}
			if in, ok := s.(*Insert); ok && !in.Next() {
				continue
			}
			parsed++
			for _, name := range tablesIn(reflect.ValueOf(s), nil) {
				if !isCovered(s.Permissions(), name) {
					t.Errorf("%s names %s, but requires only %+v", line, name, s.Permissions())
				}
			}
		}
	}
	if parsed < 100 {
		t.Errorf("only %d statements were checked", parsed)
	}
}

func isCovered(perms []Permission, name TableName) bool {
	for _, n := range perms {
		whole := n.On == TableName{Database: name.Database} && n.Right != RightNone
		if n.Right == RightSuper || whole || n.On == name || n.Stable == name.Name {
			return true
		}
	}
	return false
}

// tablesIn finds every TableName in a tree.
func tablesIn(v reflect.Value, found []TableName) []TableName {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return tablesIn(v.Elem(), found)
		}
	case reflect.Slice:
		for i := range v.Len() {
			found = tablesIn(v.Index(i), found)
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[TableName]() {
			if name := (TableName{v.Field(0).String(), v.Field(1).String()}); name != (TableName{}) {
				found = append(found, name)
			}
			return found
		}
		for i := range v.NumField() {
			found = tablesIn(v.Field(i), found)
		}
	}
	return found
}

// Each kind of SHOW up to ShowCreateStable has an entry in shows with a right other than
// RightSuper.
func TestEveryShowKindHasARight(t *testing.T) {
	for kind := ShowDatabases; kind <= ShowCreateStable; kind++ {
		s := &Show{Kind: kind}
		if n := s.Permissions(); len(n) != 1 || n[0].Right == RightSuper {
			t.Errorf("%s needs %+v: give it a right in shows", s, n)
		}
	}
}
