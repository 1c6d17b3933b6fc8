package store

import (
	"errors"
	"io"
	"os"
	"slices"
	"syscall"
	"unsafe"
)

// input is a file that is read.
type input interface {
	io.ReaderAt
	io.Closer
}

// uncached is a file as the disk has it, not as it is in the page cache.
type uncached struct {
	*os.File
	memory []byte // aligned
}

// alignment is that of memory, offset and length of such a read: no less than any disk wants.
const alignment = 4096

func openInput(path string, pastCache bool) (input, error) {
	if pastCache {
		if fd, err := os.OpenFile(path, os.O_RDONLY|directFlag, 0); err == nil {
			return &uncached{File: fd}, nil
		} // some file systems have no other way than through the cache
	}
	fd, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	return fd, nil
}

// ReadAt implements io.ReaderAt.
func (u *uncached) ReadAt(dst []byte, offset int64) (int, error) {
	before := int(offset % alignment)
	size := (before + len(dst) + alignment - 1) / alignment * alignment
	if len(u.memory) < size {
		u.memory = make([]byte, size+alignment)
		u.memory = u.memory[-uintptr(unsafe.Pointer(&u.memory[0]))%alignment:]
	}
	got, err := u.File.ReadAt(u.memory[:size], offset-int64(before))
	switch n := copy(dst, u.memory[min(before, got):got]); {
	case n == len(dst):
		return n, nil
	case got%alignment != 0 && errors.Is(err, syscall.EINVAL): // package os has asked for more, behind the end
		return n, io.EOF
	default:
		return n, err
	}
}

// readUncached reads a whole file in pieces, after each of which rest is called.
func readUncached(path string, rest func(bytes int) error) (content []byte, err error) {
	in, err := openInput(path, true)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	for err == nil {
		var n int
		at := len(content)
		content = slices.Grow(content, scrubPiece)
		n, err = in.ReadAt(content[at:at+scrubPiece], int64(at))
		if content = content[:at+n]; errors.Is(err, io.EOF) {
			return content, rest(n)
		} else if err == nil {
			err = rest(n)
		}
	}
	return nil, err
}
