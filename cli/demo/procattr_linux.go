package demo

import "syscall"

// procAttr returns the attributes of a child process. The child gets its own process group, so
// Ctrl-C does not reach it and the demo can stop it in order. It is killed if the demo dies. The
// kernel ties that signal to the thread that started the child, so the thread must outlive it.
//
// If keep is true, the child gets its own session instead, so it outlives the demo and the
// terminal.
func procAttr(keep bool) *syscall.SysProcAttr {
	if keep {
		return &syscall.SysProcAttr{Setsid: true}
	}
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
