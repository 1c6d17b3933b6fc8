//go:build !linux

package store

import (
	"os"
	"syscall"
)

const (
	directFlag      = 0 // reads go through the cache
	errBadStructure = syscall.EIO
)

// writeOut makes n written bytes of a file durable.
func writeOut(f *os.File, _, _ int) error { return f.Sync() }
