// Package prereq handles tests that need root or a tool. They are skipped on a machine that
// lacks it, except in continuous integration, where a skipped test would go unnoticed.
package prereq

import (
	"os"
	"testing"
)

// Required reports whether a missing prerequisite is a failure. CI systems set the variable CI.
func Required() bool { return os.Getenv("CI") != "" }

// Missing ends a test that cannot run. It fails the test if Required, and skips it otherwise.
func Missing(t testing.TB, reason ...any) {
	t.Helper()
	if Required() {
		t.Fatal(reason...)
	}
	t.Skip(reason...)
}

// MemoryDir is like t.TempDir, but the directory is on tmpfs.
func MemoryDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "test-")
	if err != nil {
		Missing(t, "no tmpfs: ", err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
