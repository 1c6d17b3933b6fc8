// Package tty creates pseudo-terminals for tests of interactive programs.
package tty

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// Open creates a pseudo-terminal. It returns the master side, which the test uses as the user, and
// the slave side, for the program. Both are closed at the end of the test.
func Open(t testing.TB) (user, program *os.File) {
	t.Helper()
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Fatalf("make a terminal: %v", err)
	}
	t.Cleanup(func() { user.Close() })
	if err := unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatalf("unlock a terminal: %v", err)
	}
	n, err := unix.IoctlGetInt(int(user.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatalf("find a terminal: %v", err)
	}
	program, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatalf("open a terminal: %v; is devpts mounted at /dev/pts?", err)
	}
	t.Cleanup(func() { program.Close() })
	return user, program
}
