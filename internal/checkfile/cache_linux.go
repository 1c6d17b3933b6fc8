package checkfile

import (
	"os"

	"golang.org/x/sys/unix"
)

// DropCache asks the kernel to forget the content of a file, so that the next read reaches the disk.
func DropCache(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("fadvise "+path, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
}
