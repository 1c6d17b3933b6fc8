package powercut

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// TestRestoreWhileMountedInOtherNamespace checks that Restore works while another process has the
// file system mounted in its own namespace.
func TestRestoreWhileMountedInOtherNamespace(t *testing.T) {
	v := NewVolume(t, 16)
	if err := os.WriteFile(filepath.Join(v.Dir(), "before"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		other := exec.Command("sleep", "60")
		other.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		if err := other.Start(); err != nil {
			t.Fatalf("create a mount namespace: %v", err)
		}
		t.Cleanup(func() {
			_ = other.Process.Kill()
			_ = other.Wait()
		})
		v.Cut(Default)
		v.Restore()
		if err := os.WriteFile(filepath.Join(v.Dir(), "after"), nil, 0o600); err != nil {
			t.Fatalf("write after Restore: %v", err)
		}
	}
	if _, err := os.Stat(filepath.Join(v.Dir(), "before")); err != nil {
		t.Errorf("file written before the cut is missing: %v", err)
	}
}
