//go:build !linux

package fileio

import (
	"os"
	"syscall"
)

// This file holds portable substitutes for fileio_linux.go. They are as durable, but cannot bypass
// the page cache.

const (
	directFlag      = 0           // reads go through the cache
	ErrBadStructure = syscall.EIO // the file system has detected its own corruption
)

// writeBack syncs the whole file, because only Linux can write back a range.
func writeBack(f *os.File, _, _ int) error { return f.Sync() }
