package upgrade

import (
	"flag"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// A release is a published version.
type release struct {
	version string
	commit  string
	dir     *string // of its programs, if a flag supplies them
}

var previousRelease = release{"0.3.0", "40d4b82371deb17e0910ca3d0b6d42d59046f58f",
	flag.String("before", "", "directory with the programs of the version to upgrade from")}

// build builds the programs of the release, with the dependencies in its own go.mod.
// Unchanged packages come from the build cache, because -trimpath hides the location of the source.
func (r release) build(t *testing.T) (dir string) {
	t.Helper()
	if *r.dir != "" {
		return *r.dir
	}
	if out, err := exec.Command("git", "cat-file", "-e", r.commit).CombinedOutput(); err != nil {
		prereq.Missing(t, "release ", r.version, " is not in the git history; use a full clone, or -before: ", err, " ", string(out))
	}
	source := t.TempDir()
	archive := filepath.Join(source, "source.tar")
	runIn(t, "../..", "git", "archive", "-o", archive, r.commit)
	runIn(t, source, "tar", "-xf", archive)

	dir = t.TempDir()
	setVersion := "-X github.com/tarbitrator/tarbitrator/internal/version.build=" + r.version
	runIn(t, source, "go", "build", "-trimpath", "-ldflags", setVersion, "-o", dir, "./cmd/...")
	return dir
}

func runIn(t testing.TB, dir, program string, args ...string) {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
}
