//go:build !linux

package pipes

import "syscall"

// setUserTimeout does nothing on this platform. The timeout of a request detects a dead link.
func setUserTimeout(_, _ string, _ syscall.RawConn) error { return nil }
