package main

import (
	"os"
	"path/filepath"
	"testing"
)

// TestEveryPatchApplies checks that each patch applies to a copy of the tree, and that the copy has
// the test that must detect it, with all its imports. A commit that moves code must update the patch.
func TestEveryPatchApplies(t *testing.T) {
	dir := t.TempDir()
	if err := copyTree("../../..", dir); err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(dir, patchDir, "*.patch"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no patches in %s: %v", patchDir, err)
	}
	list := []string{"list", "-deps", "-test", "./test/sim"}
	for _, f := range files {
		if err := runIn(dir, "git", "apply", "--check", "-C1", f); err != nil {
			t.Error(err)
		}
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		if test := testLineRE.FindStringSubmatch(string(text)); test != nil {
			pkg, name := test[1], test[2]
			list = append(list, "./"+pkg)
			if err := runIn(dir, "grep", "-rqF", "func "+name+"(", pkg); err != nil {
				t.Errorf("%s: %s has no %s", filepath.Base(f), pkg, name)
			}
		}
	}
	if err := runIn(dir, "go", list...); err != nil {
		t.Error(err)
	}
}
