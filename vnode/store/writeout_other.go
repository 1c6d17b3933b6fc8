//go:build !linux

package store

import "os"

// writeOut makes n written bytes of a file durable.
func writeOut(f *os.File, _, _ int) error { return f.Sync() }
