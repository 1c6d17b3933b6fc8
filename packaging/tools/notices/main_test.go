package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestLicences checks a module whose linked package is in the directory sub.
func TestLicences(t *testing.T) {
	read := func(file string) string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	apache, mit := read("../../../LICENSE"), read("../../../node/api/console/assets/uplot/LICENSE.txt")
	const proprietary = "All rights reserved. Ask our sales department before you copy this."
	for name, c := range map[string]struct {
		files map[string]string
		want  string // the licences, or the error
	}{
		"two licences":       {map[string]string{"LICENSE": apache, "sub/COPYING": mit}, "Apache-2.0 AND MIT"},
		"not linked":         {map[string]string{"LICENSE": mit, "other/LICENSE": proprietary}, "MIT"},
		"no licence":         {map[string]string{"NOTICE": "By us", "license.go": mit}, "no licence file"},
		"unknown":            {map[string]string{"LICENSE": proprietary}, "is unknown"},
		"unknown in package": {map[string]string{"LICENSE": mit, "sub/LICENSE.md": proprietary}, "is unknown"},
		"copyleft":           {map[string]string{"LICENSE": read("/usr/share/common-licenses/GPL-3")}, "is not accepted"},
	} {
		root := t.TempDir()
		for _, dir := range []string{"sub", "other"} {
			if err := os.Mkdir(filepath.Join(root, dir), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		for file, text := range c.files {
			if err := os.WriteFile(filepath.Join(root, file), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		sources := map[string]source{}
		if err := addLegalFiles(sources, "module", root, filepath.Join(root, "sub")); err != nil {
			t.Fatal(err)
		}
		licences, err := identify(sources["module"])
		if err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got error %q, want %q", name, err, c.want)
		}
		if got := expression(licences); err == nil && got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
