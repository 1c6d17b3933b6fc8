// Package checkfile reads and writes small checksummed files, which survive a power cut. A file
// consists of a magic number that includes a version, a length, a CRC32C and opaque content.
//
// Every Write costs two syncs and a rename. Use [Overwrite] for a file that changes every few seconds.
package checkfile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// ErrCorrupt means that a file has the wrong magic number, length or checksum, or that the disk cannot read it.
var ErrCorrupt = errors.New("file is damaged")

// IsUnreadable reports whether err is how a disk or a file system reports a bad sector or a failed checksum.
func IsUnreadable(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG)
}

// readError returns the error of a read. For a bad sector it wraps ErrCorrupt, so that callers treat it like wrong bytes.
func readError(err error) error {
	if IsUnreadable(err) {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

// headerBytes is the size of the magic number, the length and the checksum.
const headerBytes = 8 + 4 + 4

// MaxBytes bounds the content of one file.
const MaxBytes = 256 << 20

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Magic is the first eight bytes of a file, which identify its type and version.
type Magic [8]byte

// Encode returns the file image for content: magic, length, checksum and content. Numbers are
// little endian. The checksum covers the other three parts.
func Encode(magic Magic, content []byte) []byte {
	b := make([]byte, headerBytes, headerBytes+len(content))
	copy(b, magic[:])
	binary.LittleEndian.PutUint32(b[8:], uint32(len(content)))
	sum := crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, content)
	binary.LittleEndian.PutUint32(b[12:], sum)
	return append(b, content...)
}

// Decode verifies the output of Encode and returns the content, which aliases b.
func Decode(magic Magic, b []byte) ([]byte, error) {
	if len(b) < headerBytes {
		return nil, fmt.Errorf("%w: %d bytes, want at least %d", ErrCorrupt, len(b), headerBytes)
	}
	if Magic(b[:8]) != magic {
		return nil, fmt.Errorf("%w: starts with %q, want %q (another version?)", ErrCorrupt, b[:8], magic[:])
	}
	if n := binary.LittleEndian.Uint32(b[8:]); uint64(n) != uint64(len(b)-headerBytes) {
		return nil, fmt.Errorf("%w: header declares %d bytes of content, found %d", ErrCorrupt, n, len(b)-headerBytes)
	}
	content := b[headerBytes:]
	sum := crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, content)
	if want := binary.LittleEndian.Uint32(b[12:]); sum != want {
		return nil, fmt.Errorf("%w: checksum is %08x, want %08x", ErrCorrupt, sum, want)
	}
	return content, nil
}

// ReadNext reads the next of several concatenated outputs of Encode into buf, and returns its content,
// which aliases buf. If r ends early, the error wraps ErrCorrupt.
func ReadNext(r io.Reader, magic Magic, buf *bytes.Buffer) ([]byte, error) {
	buf.Reset()
	_, err := io.CopyN(buf, r, headerBytes)
	if err == nil {
		_, err = io.CopyN(buf, r, int64(min(binary.LittleEndian.Uint32(buf.Bytes()[8:]), MaxBytes)))
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, readError(err)
	}
	return Decode(magic, buf.Bytes())
}

// Read returns the content of the file at path. The error wraps fs.ErrNotExist if the file is
// missing, and ErrCorrupt if it is damaged.
func Read(path string, magic Magic) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Size() > MaxBytes+headerBytes {
		return nil, fmt.Errorf("%w: %s has %d bytes, the limit is %d", ErrCorrupt, path, info.Size(), MaxBytes)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, readError(err)
	}
	content, err := Decode(magic, b)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return content, nil
}

// Write atomically replaces the file at path. If it returns nil, the new content is durable. A
// power failure before that leaves either the old or the new content.
func Write(path string, magic Magic, content []byte) error {
	if len(content) > MaxBytes {
		return fmt.Errorf("write %s: %d bytes exceed the limit of %d", path, len(content), MaxBytes)
	}
	return Replace(path, Encode(magic, content))
}

// Replace is like Write, but stores b without a header.
func Replace(path string, b []byte) error {
	temp := path + ".new"
	if err := writeSynced(temp, b); err != nil {
		return fmt.Errorf("write %s: %w", temp, err)
	}
	if err := os.Rename(temp, path); err != nil {
		return fmt.Errorf("replace %s: %w", path, err)
	}
	return SyncDir(filepath.Dir(path))
}

func writeSynced(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if _, err = f.Write(b); err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}

// Rename is os.Rename followed by a sync of the directory that contains to.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(to))
}

// SyncDir makes the directory entries of dir durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("sync directory: %w", err)
	}
	defer d.Close()
	if err := d.Sync(); err != nil {
		return fmt.Errorf("sync directory %s: %w", dir, err)
	}
	return nil
}

// MakeDir durably creates dir and its parents, if they do not exist.
func MakeDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(dir)
	if err := MakeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return SyncDir(parent)
}
