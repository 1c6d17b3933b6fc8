package backups

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// A target is the directory that a command names. It is often a share to which others can write, while the
// backup runs as root. All access therefore goes through a location.
//
// Invariant: no symbolic link leads out of the target, and only regular files and directories are opened.

// A location is a file or directory in a target. The zero value does not exist. Errors name its full path.
type location struct {
	target *os.Root
	name   string // relative to target
}

// openTarget returns the location of dir itself. The caller must close it after it has used all locations in it.
func openTarget(dir string) (location, error) {
	root, err := os.OpenRoot(dir + "/.") // the dot triggers an automount
	return location{root, "."}, err
}

// close releases the target. Nothing is written through its descriptor, so an error would not matter.
func (l location) close() { _ = l.target.Close() }

// String returns the full path, for messages.
func (l location) String() string { return filepath.Join(l.target.Name(), l.name) }

func (l location) join(name string) location { return location{l.target, filepath.Join(l.name, name)} }

func (l location) parent() location { return location{l.target, filepath.Dir(l.name)} }

func (l location) base() string { return filepath.Base(l.name) }

func (l location) isZero() bool { return l.target == nil }

// explain puts the full path into the error of an operation on l.
func (l location) explain(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		e.Path = l.String()
	}
	return err
}

func (l location) exists() bool {
	if l.isZero() {
		return false
	}
	_, err := l.target.Lstat(l.name)
	return err == nil
}

func (l location) stat() (fs.FileInfo, error) {
	info, err := l.target.Stat(l.name)
	return info, l.explain(err)
}

// open opens a regular file for reading. A FIFO could block forever, and a device could be the host's disk.
func (l location) open() (*os.File, error) {
	f, err := l.target.OpenFile(l.name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, l.explain(err)
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", l)
	}
	if err != nil {
		return nil, closeFile(f, err)
	}
	return f, nil
}

func (l location) openDir() (*os.File, error) {
	d, err := l.target.OpenFile(l.name, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	return d, l.explain(err)
}

// readDir returns the entries of a directory, sorted by name.
func (l location) readDir() ([]fs.DirEntry, error) {
	d, err := l.openDir()
	if err != nil {
		return nil, err
	}
	entries, err := d.ReadDir(-1)
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	return entries, closeFile(d, err)
}

// create creates a new file for writing.
func (l location) create() (*os.File, error) {
	f, err := l.target.OpenFile(l.name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	return f, l.explain(err)
}

// temp returns an unused location for a file that is to become l.
func (l location) temp() location {
	return location{l.target, fmt.Sprintf("%s.%d%s", l.name, rand.Uint64(), tempSuffix)}
}

// makeDir durably creates a directory, unless it exists.
func (l location) makeDir() error {
	switch err := l.target.Mkdir(l.name, 0o700); {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return l.explain(err)
	}
	return l.parent().syncDir()
}

func (l location) syncDir() error {
	d, err := l.openDir()
	if err != nil {
		return err
	}
	return closeFile(d, d.Sync())
}

// rename durably renames l within its target.
func (l location) rename(to location) error {
	if err := l.target.Rename(l.name, to.name); err != nil {
		return fmt.Errorf("in %s: %w", filepath.Clean(l.target.Name()), err)
	}
	return to.parent().syncDir()
}

// removeAll removes a file, or a directory with its contents, if it exists.
func (l location) removeAll() error { return l.explain(l.target.RemoveAll(l.name)) }
