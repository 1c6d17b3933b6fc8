package checkfile

import (
	"errors"
	"os"
	"syscall"
)

// SyncData makes the content and the size of f durable. Unlike f.Sync, it uses fdatasync, which
// does not commit the file system's journal for the modification time.
func SyncData(f *os.File) error {
	for {
		err := syscall.Fdatasync(int(f.Fd()))
		if err == nil {
			return nil
		}
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync "+f.Name(), err)
		}
	}
}
