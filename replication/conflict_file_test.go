package replication

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestFailedAppendLeavesNoPartialLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "conflicts.sql")
	var was syscall.Rlimit
	if err := errors.Join(appendAllOrNothing(path, []byte("one\n")), os.Truncate(path, 1<<30), syscall.Getrlimit(syscall.RLIMIT_FSIZE, &was)); err != nil {
		t.Fatal(err)
	}
	// The limit applies to all files of this process, so it must be large.
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 1<<30 + 2, Max: was.Max}); err != nil {
		t.Fatal(err)
	}
	failed := appendAllOrNothing(path, []byte("two\n"))
	info, err := os.Stat(path)
	if err := errors.Join(err, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &was)); err != nil {
		t.Fatal(err)
	}
	if !errors.Is(failed, syscall.EFBIG) || info.Size() != 1<<30 {
		t.Errorf("got %v and %d bytes more, want an error and none", failed, info.Size()-1<<30)
	}
}
