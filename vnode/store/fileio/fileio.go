// Package fileio performs the low-level I/O on the files of a store. Reads can bypass the page cache, so
// that a scrub verifies the disk and not the memory. Writes reach the disk in small chunks and can be
// throttled, so that they do not delay a WAL sync. Each open file belongs to one goroutine.
package fileio

import (
	"errors"
	"io"
	"os"
	"slices"
	"syscall"
	"unsafe"
)

// Input is a file opened for reading.
type Input interface {
	io.ReaderAt
	io.Closer
}

// uncached is a file opened for direct I/O, which bypasses the page cache.
type uncached struct {
	*os.File
	memory []byte // aligned buffer
}

// alignment applies to the buffer, offset and length of a direct read. It suffices for any disk.
const alignment = 4096

// Open opens a file for reading, with direct I/O if that is requested and supported.
func Open(path string, direct bool) (Input, error) {
	if direct {
		if fd, err := os.OpenFile(path, os.O_RDONLY|directFlag, 0); err == nil {
			return &uncached{File: fd}, nil
		} // some file systems do not support direct I/O
	}
	// O_NONBLOCK has no effect on a regular file. Without it, package os spends four system calls on
	// setting and clearing it.
	fd, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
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
	case got%alignment != 0 && errors.Is(err, syscall.EINVAL): // package os retried the short read at an unaligned offset
		return n, io.EOF
	default:
		return n, err
	}
}

// ReadChunkBytes is the size of a scrub read. It limits the I/O that can be queued ahead of a WAL sync.
const ReadChunkBytes = 256 << 10

// ReadUncached reads a whole file with direct I/O. It calls pause after each chunk.
func ReadUncached(path string, pause func(bytes int) error) (content []byte, err error) {
	in, err := Open(path, true)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	for err == nil {
		var n int
		at := len(content)
		content = slices.Grow(content, ReadChunkBytes)
		n, err = in.ReadAt(content[at:at+ReadChunkBytes], int64(at))
		content = content[:at+n]
		if errors.Is(err, io.EOF) {
			return content, pause(n)
		} else if err == nil {
			err = pause(n)
		}
	}
	return nil, err
}

// writebackBytes is the number of bytes written between writebacks. It limits the I/O that can be
// queued ahead of a WAL sync.
const writebackBytes = 64 << 10

// Output is a new file that is written back in chunks, so that no sync takes long.
type Output struct {
	fd      *os.File
	written int
	buffer  []byte
}

// Create creates a file, which must not exist.
func Create(path string) (*Output, error) {
	fd, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	return &Output{fd: fd}, nil
}

// Size returns the number of bytes passed to Write.
func (o *Output) Size() int64 { return int64(o.written + len(o.buffer)) }

// Write appends b to the file.
func (o *Output) Write(b []byte) error {
	for len(o.buffer)+len(b) >= writebackBytes {
		n := writebackBytes - len(o.buffer)
		o.buffer, b = append(o.buffer, b[:n]...), b[n:]
		if _, err := o.fd.Write(o.buffer); err != nil {
			return err
		}
		if err := writeBack(o.fd, o.written, writebackBytes); err != nil {
			return err
		}
		o.written, o.buffer = o.written+writebackBytes, o.buffer[:0]
	}
	o.buffer = append(o.buffer, b...)
	return nil
}

// Finish writes the last bytes, then syncs and closes the file. It does not sync the directory.
func (o *Output) Finish(last []byte) error {
	if err := o.Write(last); err != nil {
		return err
	}
	if _, err := o.fd.Write(o.buffer); err != nil {
		return err
	}
	return errors.Join(o.fd.Sync(), o.fd.Close())
}

// Discard removes a file that was not finished.
func (o *Output) Discard() error {
	_ = o.fd.Close() // finish may have closed it already
	return os.Remove(o.fd.Name())
}
