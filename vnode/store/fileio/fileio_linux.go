package fileio

import (
	"os"

	"golang.org/x/sys/unix"
)

// This file holds the Linux system calls and constants for the I/O in fileio.go.

const (
	// directFlag is the open flag that bypasses the page cache.
	directFlag = unix.O_DIRECT
	// ErrBadStructure is the error that a file system returns when it detects its own corruption.
	ErrBadStructure = unix.EUCLEAN
)

// writeBack writes back n bytes of f at offset at and waits for completion. This does not make
// them durable, but it keeps the later fsync short.
func writeBack(f *os.File, at, n int) error {
	err := unix.SyncFileRange(int(f.Fd()), int64(at), int64(n),
		unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER)
	if err != nil {
		return os.NewSyscallError("sync_file_range", err)
	}
	return nil
}
