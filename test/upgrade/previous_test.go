package upgrade

import (
	"flag"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// The previous release.
const (
	previousVersion = "0.1.0"
	previousCommit  = "55e43547a11e75bc67767533b36d7836fadb2901"
)

var previousDir = flag.String("before", "", "directory with the programs of the version to upgrade from")

// buildPrevious builds the programs of the previous release, with the dependencies in its own go.mod.
// Unchanged packages come from the build cache, because -trimpath hides the location of the source.
func buildPrevious(t *testing.T) (dir string) {
	t.Helper()
	if *previousDir != "" {
		return *previousDir
	}
	if out, err := exec.Command("git", "cat-file", "-e", previousCommit).CombinedOutput(); err != nil {
		prereq.Missing(t, "release ", previousVersion, " is not in the git history; use a full clone, or -before: ", err, " ", string(out))
	}
	source := t.TempDir()
	archive := filepath.Join(source, "source.tar")
	runIn(t, "../..", "git", "archive", "-o", archive, previousCommit)
	runIn(t, source, "tar", "-xf", archive)

	dir = t.TempDir()
	const setVersion = "-X github.com/tarbitrator/tarbitrator/internal/version.build=" + previousVersion
	runIn(t, source, "go", "build", "-trimpath", "-ldflags", setVersion, "-o", dir, "./cmd/...")
	return dir
}

func runIn(t *testing.T, dir, program string, args ...string) {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
}
