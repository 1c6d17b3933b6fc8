//go:build !linux

package demo

import "syscall"

// procAttr returns the attributes of a child process. Ctrl-C does not reach the child, so the
// demo can shut it down cleanly. If keep is true, the child outlives the terminal.
func procAttr(keep bool) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: !keep, Setsid: keep}
}
