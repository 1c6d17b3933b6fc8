package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// The messages with which the checks report a stale read, or a loss at a hub.
const (
	msgNotLinearizable = "no order of its operations explains what was read"
	msgWrongCount      = "fewer or more rows than were acknowledged"
	msgLostAtHub       = "the hub has lost what it had"
)

// plant builds the programs with the bug in patch and runs this command against them. The run must
// fail with one of those messages. The checks have no knowledge of the bug.
func plant(patch string) (code int) {
	err := func() error {
		workDir, err := os.MkdirTemp("", "planted-")
		if err != nil {
			return fmt.Errorf("copy the tree: %w", err)
		}
		defer os.RemoveAll(workDir)
		if err := buildPlanted(patch, workDir); err != nil {
			return err
		}
		args := []string{"-bin", filepath.Join(workDir, "bin"), "-dir", filepath.Join(workDir, "run")}
		args = append(append(args, os.Args[1:]...), "-plant=") // the last value wins, so the child does not plant again
		cmd := exec.Command(os.Args[0], args...)
		output, err := cmd.CombinedOutput()
		var exit *exec.ExitError
		if err != nil && !errors.As(err, &exit) {
			return fmt.Errorf("run against the planted bug: %w", err)
		}
		for _, by := range []string{msgNotLinearizable, msgWrongCount, msgLostAtHub} {
			if strings.Contains(string(output), by) {
				fmt.Printf("%s: found: %s\n", filepath.Base(patch), by)
				return nil
			}
		}
		return fmt.Errorf("the bug of %s was not found:\n%s", patch, output)
	}()
	if err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		return 1
	}
	return 0
}

func buildPlanted(patch, workDir string) error {
	patch, err := filepath.Abs(patch)
	if err != nil {
		return fmt.Errorf("find the patch: %w", err)
	}
	tree := filepath.Join(workDir, "tree")
	if err := os.MkdirAll(tree, 0o700); err != nil {
		return fmt.Errorf("copy the tree: %w", err)
	}
	sources, err := filepath.Glob("[^.]*")
	if err != nil {
		return fmt.Errorf("copy the tree: %w", err)
	}
	sources = slices.DeleteFunc(sources, func(name string) bool { // these are large, and the build does not need them
		return slices.Contains([]string{"bin", "packaging", "test", "tools"}, name)
	})
	for _, args := range [][]string{
		append(append([]string{"cp", "-r"}, sources...), tree),
		{"git", "-C", tree, "apply", "-C1", "--whitespace=nowarn", patch},
		{"go", "build", "-C", tree, "-trimpath", "-o", filepath.Join(workDir, "bin") + "/", "./cmd/..."},
	} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out)
		}
	}
	return os.Mkdir(filepath.Join(workDir, "run"), 0o700)
}
