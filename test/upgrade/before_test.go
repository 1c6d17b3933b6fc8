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

var built = flag.String("before", "", "directory with the programs of another version to begin with")

// buildBefore builds the programs of the version before. What has not changed since comes
// from the build cache, as -trimpath hides where the source lies.
func buildBefore(t *testing.T) (dir string) {
	t.Helper()
	if *built != "" {
		return *built
	}
	source, dir := t.TempDir(), t.TempDir()
	if err := unpack("testdata/before.tar.bz2", source); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"go.mod", "go.sum"} { // this version's: one set of modules for both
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
		t.Fatalf("build the version before: %v\n%s", err, out)
	}
	return dir
}

// unpack writes the files of an archive below dir.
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
