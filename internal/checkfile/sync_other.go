//go:build !linux

package checkfile

import "os"

// SyncData makes the content and the size of f durable. On macOS, f.Sync uses F_FULLFSYNC, which
// also flushes the disk's cache. The calls fsync and fdatasync do not flush it there.
func SyncData(f *os.File) error { return f.Sync() }
