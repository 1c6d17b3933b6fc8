package upgrade

import (
	_ "embed"
	"flag"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// previousRelease has the version and the commit of the last published release. packaging/test reads the same file.
//
//go:embed previous-release
var previousRelease string

var previousPrograms = flag.String("before", "", "directory with the programs of the version to upgrade from")

// buildPrevious builds the programs of the previous release, with the dependencies in its own go.mod.
// Unchanged packages come from the build cache, because -trimpath hides the location of the source.
func buildPrevious(t *testing.T) (dir string) {
	t.Helper()
	if *previousPrograms != "" {
		return *previousPrograms
	}
	version, commit, _ := strings.Cut(strings.TrimSpace(previousRelease), " ")
	if out, err := exec.Command("git", "cat-file", "-e", commit).CombinedOutput(); err != nil {
		prereq.Missing(t, "release ", version, " is not in the git history; use a full clone, or -before: ", err, " ", string(out))
	}
	source := t.TempDir()
	archive := filepath.Join(source, "source.tar")
	runIn(t, "../..", "git", "archive", "-o", archive, commit)
	runIn(t, source, "tar", "-xf", archive)

	dir = t.TempDir()
	setVersion := "-X github.com/tarbitrator/tarbitrator/internal/version.build=" + version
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
