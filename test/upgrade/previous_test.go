package upgrade

import (
	"archive/tar"
	"compress/bzip2"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

var previousDir = flag.String("before", "", "directory with the programs of the version to upgrade from")

// buildPrevious builds the programs of the previous version. Unchanged packages come from the build
// cache, because -trimpath hides the location of the source.
func buildPrevious(t *testing.T) (dir string) {
	t.Helper()
	if *previousDir != "" {
		return *previousDir
	}
	source, dir := t.TempDir(), t.TempDir()
	if err := unpack("testdata/before.tar.bz2", source); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"go.mod", "go.sum"} { // both versions use the current modules
		b, err := os.ReadFile(filepath.Join("../..", name))
		if err == nil {
			err = os.WriteFile(filepath.Join(source, name), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	revision, err := os.ReadFile(filepath.Join(source, "revision"))
	if err != nil {
		t.Fatal(err)
	}
	name := "-X github.com/tarbitrator/tarbitrator/internal/version.build=" + strings.TrimSpace(string(revision))
	build := exec.Command("go", "build", "-trimpath", "-ldflags", name, "-o", dir, "./cmd/...")
	build.Dir = source
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the previous version: %v\n%s", err, out)
	}
	return dir
}

// unpack extracts the files of an archive into dir.
func unpack(archive, dir string) error {
	f, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer f.Close()
	for r := tar.NewReader(bzip2.NewReader(f)); ; {
		h, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("unpack %s: %w", archive, err)
		case h.Typeflag != tar.TypeReg:
			continue
		}
		b, err := io.ReadAll(r)
		path := filepath.Join(dir, filepath.Clean("/"+h.Name))
		if err == nil {
			err = os.MkdirAll(filepath.Dir(path), 0o700)
		}
		if err == nil {
			err = os.WriteFile(path, b, 0o600)
		}
		if err != nil {
			return fmt.Errorf("unpack %s: %w", archive, err)
		}
	}
}
