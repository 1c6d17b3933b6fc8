// Command plant checks that the simulations detect bugs. It plants one bug at a time in a copy of
// the tree and runs the unmodified checks until they find it.
//
// Neither plant nor the simulations know the bugs. Each bug is a patch in test/sim/planted whose
// first line describes it and names the rule that it breaks. If no simulation covers that code, the
// patch names the Go test that must find it.
//
//	go run ./test/sim/plant                  every patch
//	go run ./test/sim/plant -only jump-lost  one of them
//	go run ./test/sim/plant -only 'pipes-*'  those that test/sim/pipes has to find
package main

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// skippedDirs lists the directories that a patched tree does not need. Everything else is copied,
// so that a new package cannot be forgotten.
var skippedDirs = []string{"bin", "tools"}

const patchDir = "test/sim/planted"

func main() {
	only := flag.String("only", "*", "plant only the names that match this `pattern`")
	// A scripted scenario gets about one seed in 400, and only one in six of those seeds may expose a bug.
	seeds := flag.Int("seeds", 20_000, "maximum number of seeds per patch")
	from := flag.Int("from", 1, "first `seed`")
	flag.Parse()
	if err := run(*only, *from, *seeds); err != nil {
		fmt.Fprintln(os.Stderr, "plant:", err)
		os.Exit(1)
	}
}

func run(only string, from, seeds int) error {
	files, err := filepath.Glob(filepath.Join(patchDir, "*.patch"))
	if err != nil {
		return fmt.Errorf("list patches: %w", err)
	}
	if len(files) == 0 {
		return fmt.Errorf("no patches in %s: run it from the root of the tree", patchDir)
	}
	fmt.Print("| patch | bug | seeds until found | found by | took |\n| --- | --- | --- | --- | --- |\n")
	missed := 0
	for _, f := range files {
		name := strings.TrimSuffix(filepath.Base(f), ".patch")
		if wanted, _ := filepath.Match(only, name); !wanted {
			continue
		}
		start := time.Now()
		bug, found, err := plant(f, from, seeds)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if found.by == "" {
			missed++
			found.by, found.seed = "NOT FOUND", from+seeds
		}
		count := "-" // a test has no seeds
		if found.seed > 0 {
			count = fmt.Sprint(found.seed - from + 1)
		}
		fmt.Printf("| %s | %s | %s | %s | %.0f s |\n", name, bug, count, found.by, time.Since(start).Seconds())
	}
	if missed > 0 {
		return fmt.Errorf("%d planted bugs were not found", missed)
	}
	return nil
}

// finding describes what detected a bug: the first failing seed and its violation, or a test.
type finding struct {
	seed int
	by   string
}

var (
	failedSeedRE = regexp.MustCompile(`FAILED seed (\d+) \(([^)]+)\) after [\d.]+ s: ([^:]+):`)
	testLineRE   = regexp.MustCompile(`(?m)^test (\S+) (\S+)$`)
)

// plant applies one patch to a copy of the tree and runs the copy. bug is the patch's first line.
func plant(patch string, from, seeds int) (bug string, found finding, err error) {
	text, err := os.ReadFile(patch)
	if err != nil {
		return "", found, fmt.Errorf("read the patch: %w", err)
	}
	bug, _, _ = strings.Cut(string(text), "\n")
	dir, err := os.MkdirTemp("", "planted-")
	if err != nil {
		return "", found, fmt.Errorf("make a copy: %w", err)
	}
	defer os.RemoveAll(dir)
	if err := copyTree(".", dir); err != nil {
		return "", found, err
	}
	absolute, err := filepath.Abs(patch)
	if err != nil {
		return "", found, fmt.Errorf("find the patch: %w", err)
	}
	if err := runIn(dir, "git", "apply", "-C1", "--whitespace=nowarn", absolute); err != nil {
		return "", found, fmt.Errorf("the patch no longer applies: %w", err)
	}
	if test := testLineRE.FindStringSubmatch(string(text)); test != nil {
		found, err = runTest(dir, test[1], test[2])
		return bug, found, err
	}
	found, err = simulate(dir, simulationOf(patch), from, seeds)
	if err != nil || found.seed == 0 {
		return bug, found, err
	}
	if err := runIn(".", "go", "run", "-trimpath", simulationOf(patch), "-seed", fmt.Sprint(found.seed)); err != nil {
		return bug, found, fmt.Errorf("seed %d also fails without the patch: %w", found.seed, err)
	}
	return bug, found, nil
}

// simulationOf returns the simulation that must detect a patch.
func simulationOf(patch string) string {
	if strings.HasPrefix(filepath.Base(patch), "pipes-") {
		return "./test/sim/pipes"
	}
	return "./test/sim"
}

// simulate runs a simulation of a tree until a seed fails.
func simulate(dir, simulation string, from, seeds int) (found finding, err error) {
	if err := runIn(dir, "go", "build", "-trimpath", "-o", "sim", simulation); err != nil {
		return found, err
	}
	cmd := exec.Command(filepath.Join(dir, "sim"), "-procs", "1", "-from", fmt.Sprint(from), "-seeds", fmt.Sprint(seeds))
	cmd.Dir = dir
	output, err := cmd.Output()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		return found, fmt.Errorf("run the simulation: %w", err)
	}
	if m := failedSeedRE.FindStringSubmatch(string(output)); m != nil {
		if _, err := fmt.Sscan(m[1], &found.seed); err != nil {
			return found, fmt.Errorf("read the failing seed %q: %w", m[1], err)
		}
		found.by = m[3] + " in " + m[2]
	}
	return found, nil
}

// runTest runs one test in a tree. Only a failure of the test itself counts as a finding; a build
// failure is an error.
func runTest(dir, pkg, name string) (found finding, err error) {
	cmd := exec.Command("go", "test", "-trimpath", "-vet=off", "-count=1", "-run", "^"+name+"$", "./"+pkg)
	cmd.Dir = dir
	output, err := cmd.CombinedOutput()
	switch {
	case err == nil:
		return found, nil
	case !bytes.Contains(output, []byte("--- FAIL: "+name+" ")):
		return found, fmt.Errorf("%s of %s did not run: %w\n%s", name, pkg, err, output)
	}
	found.by = name + " of " + pkg
	return found, nil
}

// copyTree copies the sources below root into dir. They are built with -trimpath, so that
// all copies share the build cache.
func copyTree(root, dir string) error {
	entries, err := os.ReadDir(root)
	if err != nil {
		return fmt.Errorf("list the tree: %w", err)
	}
	for _, e := range entries {
		if slices.Contains(skippedDirs, e.Name()) || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		if err := copyEntry(filepath.Join(root, e.Name()), filepath.Join(dir, e.Name())); err != nil {
			return fmt.Errorf("copy %s: %w", e.Name(), err)
		}
	}
	return nil
}

func copyEntry(from, to string) error {
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	if info.IsDir() {
		return os.CopyFS(to, os.DirFS(from))
	}
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, b, 0o644)
}

func runIn(dir, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(cmd.Args, " "), err, out)
	}
	return nil
}
