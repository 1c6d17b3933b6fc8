package wal

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// FS is one directory as the log needs it. DirFS is the real one; waltest.Disk
// forgets what was not synced.
//
// Names are plain file names. An operation on a name survives a power cut only
// once SyncDir has returned.
type FS interface {
	// Lock claims the directory until the answer is closed or the process ends.
	// It is refused while another process holds it.
	Lock() (io.Closer, error)
	// List returns the files in the directory, ordered by name.
	List() ([]FileInfo, error)
	// Create makes a new, empty file; it is an error if the name is taken.
	Create(name string) (File, error)
	// Open opens an existing file for reading and writing.
	Open(name string) (File, error)
	// Rename gives a file another name, replacing what had that name. Handles
	// of the file stay valid.
	Rename(from, to string) error
	// Remove takes the name away.
	Remove(name string) error
	// SyncDir makes every earlier Create, Rename and Remove durable.
	SyncDir() error
	// Path is how an operator finds the file; it is used in messages only.
	Path(name string) string
}

// Roomy is what an FS may offer beside. Without it the log learns that a disk is
// full by filling it to the last byte, which others on the same disk may not
// survive.
type Roomy interface {
	// Room is how many bytes more the file system takes.
	Room() (uint64, error)
}

// FileInfo is one line of FS.List.
type FileInfo struct {
	Name string
	Size int64
}

// File is an open file of an FS. WriteAt and ReadAt may be called from several
// goroutines at once.
type File interface {
	io.ReaderAt
	io.WriterAt
	// Sync makes the content and the length durable. After an error nothing
	// may be concluded about what is on the disk, and a second Sync proves
	// nothing either.
	Sync() error
	io.Closer
}

// isNoSpace reports whether err says that the file system is full, which heals
// by itself, unlike any other error of a disk.
func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// lockName is the file whose lock says that a process uses the directory.
const lockName = "LOCK"

// DirFS is the FS of a real directory, which is made, with mode 0700, when it
// is missing.
func DirFS(dir string) (FS, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make log directory: %w", err)
	}
	if err := dirFS(filepath.Dir(filepath.Clean(dir))).SyncDir(); err != nil {
		return nil, fmt.Errorf("sync parent of log directory: %w", err)
	}
	return dirFS(dir), nil
}

type dirFS string

func (d dirFS) Path(name string) string { return filepath.Join(string(d), name) }

// OptionsFor returns the options of a host's log in dir. A log takes some six segments
// however little it holds, so on a disk below 2 GiB they are shorter: about a 64th of it.
func OptionsFor(dir string) Options {
	o := Options{}.withDefaults()
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) != nil || fs.Blocks == 0 {
		return o
	}
	const shortest = 4 << 20
	for o.SegmentBytes > shortest && uint64(o.SegmentBytes) >= fs.Blocks*uint64(fs.Bsize)/32 {
		o.SegmentBytes /= 2
	}
	return o
}

// Room implements Roomy.
func (d dirFS) Room() (uint64, error) {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(string(d), &fs); err != nil {
		return 0, fmt.Errorf("ask for the room in %s: %w", string(d), err)
	}
	return fs.Bavail * uint64(fs.Bsize), nil
}

func (d dirFS) Lock() (io.Closer, error) {
	f, err := os.OpenFile(d.Path(lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open lock file: %w", err)
	}
	err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		return f, nil
	}
	f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fmt.Errorf("%s is in use by another process: stop it, or choose another data directory", string(d))
	}
	return nil, fmt.Errorf("lock %s: %w", d.Path(lockName), err)
}

func (d dirFS) List() ([]FileInfo, error) {
	entries, err := os.ReadDir(string(d)) // ordered by name
	if err != nil {
		return nil, err
	}
	var files []FileInfo
	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		info, err := e.Info()
		if err != nil {
			return nil, err
		}
		files = append(files, FileInfo{Name: e.Name(), Size: info.Size()})
	}
	return files, nil
}

func (d dirFS) Create(name string) (File, error) {
	return openFile(d.Path(name), os.O_RDWR|os.O_CREATE|os.O_EXCL)
}

func (d dirFS) Open(name string) (File, error) {
	return openFile(d.Path(name), os.O_RDWR)
}

func (d dirFS) Rename(from, to string) error { return os.Rename(d.Path(from), d.Path(to)) }

func (d dirFS) Remove(name string) error { return os.Remove(d.Path(name)) }

func (d dirFS) SyncDir() error {
	f, err := os.Open(string(d))
	if err != nil {
		return err
	}
	err = f.Sync()
	return errors.Join(err, f.Close())
}

// dirFile is an os.File whose Sync leaves out what reading does not need, such
// as the time of the last change: a third of the cost on a file that has its
// full length already.
type dirFile struct {
	*os.File
	fd int
}

func openFile(path string, flag int) (File, error) {
	f, err := os.OpenFile(path, flag, 0o600)
	if err != nil {
		return nil, err
	}
	return &dirFile{File: f, fd: int(f.Fd())}, nil
}

func (f *dirFile) Sync() error {
	for {
		err := syscall.Fdatasync(f.fd)
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync "+f.Name(), err)
		}
	}
}
