// Package seeds is the one source of seeds for tests and simulators. Every seed derives from the
// environment variable TEST_SEED, whose default is a constant, so a check explores the same cases
// in every run. "make hunt" sets the variable to fresh values.
//
// A seed determines a simulator's whole run. In a test with real hosts it determines the steps, but not their timing.
package seeds

import (
	"flag"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// Variable is the name of the environment variable.
const Variable = "TEST_SEED"

const defaultBase = 1

// Base returns the value of TEST_SEED, or the default if it is empty. It panics if the value is not a number.
func Base() uint64 {
	text := os.Getenv(Variable)
	if text == "" {
		return defaultBase
	}

	base, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		panic(fmt.Sprintf("%s is %q; expected a number that is not negative", Variable, text))
	}
	return base
}

// For returns the seed of a test. It depends only on Base and the test's name, so subtests explore
// different cases. If the test fails, it logs the command that repeats it.
func For(t testing.TB) uint64 {
	t.Helper()
	command := replayCommand(t.Name(), packageDir())
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("replay: ", command)
		}
	})

	hash := fnv.New64a()
	fmt.Fprintln(hash, Base(), t.Name())
	return hash.Sum64()
}

// replayCommand returns the shell command that runs one test again, with the flags of this process that affect its steps.
func replayCommand(test, dir string) string {
	levels := strings.Split(test, "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	command := fmt.Sprintf("%s=%d go test %s -run %s", Variable, Base(), dir, shellQuote(strings.Join(levels, "/")))

	if testing.Short() {
		command += " -short"
	}
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") {
			command += fmt.Sprintf(" -%s=%s", f.Name, shellQuote(f.Value.String()))
		}
	})
	return command
}

func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// packageDir returns the working directory relative to the root of its module, such as "./test/model".
// It returns "." outside a module.
func packageDir() string {
	dir, err := os.Getwd()
	if err != nil {
		return "."
	}

	for root := dir; root != filepath.Dir(root); root = filepath.Dir(root) {
		if _, err := os.Stat(filepath.Join(root, "go.mod")); err == nil {
			return "." + strings.TrimPrefix(dir, root)
		}
	}
	return "."
}
