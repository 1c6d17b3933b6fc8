// Package programs runs clusters of real processes for tests. It builds the programs of this module
// and runs them on the local machine, without root. To inject network and disk faults, use
// test/support/rig.
package programs

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

// ---- set by Main, before any test ----
var (
	binDir  string   // directory of the programs
	sources []string // the files and directories that they are built from
)

// Build returns a directory with the programs of this module. That is the directory in the
// environment variable TEST_BIN, which make sets so that all test packages share one build.
// Otherwise Build compiles the programs into a temporary directory, which remove deletes.
func Build(ctx context.Context) (dir string, remove func(), err error) {
	if dir := os.Getenv("TEST_BIN"); dir != "" {
		return dir, func() {}, nil
	}
	if dir, err = os.MkdirTemp("", "programs-"); err != nil {
		return "", nil, err
	}
	remove = func() { _ = os.RemoveAll(dir) } // a leftover temporary directory is harmless
	build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-o", dir, "github.com/tarbitrator/tarbitrator/cmd/...")
	if out, err := build.CombinedOutput(); err != nil {
		remove()
		return "", nil, fmt.Errorf("build the programs: %w: %s", err, out)
	}
	return dir, remove, nil
}

// Main builds the programs and runs the tests. root is the module's directory. It returns the exit code.
func Main(m *testing.M, root string) int {
	dir, remove, err := Build(context.Background())
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer remove()
	binDir = dir
	if err := os.Setenv(mounts.AllowVolatileEnv, "1"); err != nil { // TMPDIR may be on tmpfs
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	names, err := os.ReadDir(root)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	for _, name := range names {
		if !strings.HasPrefix(name.Name(), ".") && !slices.Contains([]string{"bin", "docs", "test", "tools"}, name.Name()) {
			sources = append(sources, filepath.Join(root, name.Name()))
		}
	}
	return m.Run()
}

// Path returns the path of a built program.
func Path(name string) string {
	trackSources()
	return filepath.Join(binDir, name)
}

// trackSources makes cached test results depend on the programs' sources. The go command tracks the
// files and directories that a test opens, but not the sources of a program that the test runs.
var trackSources = sync.OnceFunc(func() {
	for _, source := range sources {
		err := filepath.WalkDir(source, func(path string, _ fs.DirEntry, err error) error {
			_, _ = os.Stat(path) // the go command records this, as it does the reading of a directory
			return err
		})
		if err != nil {
			panic(err) // the programs were just built from it
		}
	}
})
