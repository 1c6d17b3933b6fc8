package wal

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// This file declares the file operations that the log needs, and implements them on a real
// directory. All I/O of the package goes through FS, so tests can run the real log on a simulated
// disk. OptionsFor chooses the segment size for a real disk.

// FS is the directory that holds a log. DirFS implements it on the real file system, and
// waltest.Disk simulates the loss of unsynced data.
//
// Names are plain file names. Create, Rename and Remove are durable only after SyncDir returns.
type FS interface {
	// Lock locks the directory until the result is closed or the process exits. It fails if
	// another process holds the lock.
	Lock() (io.Closer, error)
	// List returns the files in the directory, ordered by name.
	List() ([]FileInfo, error)
	// Create creates an empty file. It fails if the name exists.
	Create(name string) (File, error)
	// Open opens an existing file for reading and writing.
	Open(name string) (File, error)
	// Rename renames a file, replacing any file with the new name. Open handles stay valid.
	Rename(from, to string) error
	// Remove unlinks a file.
	Remove(name string) error
	// SyncDir makes every earlier Create, Rename and Remove durable.
	SyncDir() error
	// Path returns the full path of a file, for use in messages only.
	Path(name string) string
}

// SpaceReporter is an optional interface of an FS that reports free disk space. Without it, the log detects
// a full disk only by filling it, which can break other users of the disk.
type SpaceReporter interface {
	// FreeBytes returns the number of free bytes in the file system.
	FreeBytes() (uint64, error)
}

// FileInfo describes a file returned by FS.List.
type FileInfo struct {
	Name string
	Size int64
}

// File is an open file of an FS. WriteAt and ReadAt may be called from several
// goroutines at once.
type File interface {
	io.ReaderAt
	io.WriterAt
	// Sync makes the content and the length durable. After an error the state on disk is unknown,
	// even if a second Sync succeeds.
	Sync() error
	io.Closer
}

// isNoSpace reports whether err means that the file system is full. Unlike other disk errors, this
// one is recoverable.
func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// lockName is the file that a process locks while it uses the directory.
const lockName = "LOCK"

// DirFS returns the FS of a real directory. It creates dir with mode 0700 if necessary.
func DirFS(dir string) (FS, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create WAL directory: %w", err)
	}
	// Without this sync, a power failure could lose a new directory with all its segments.
	if err := dirFS(filepath.Dir(filepath.Clean(dir))).SyncDir(); err != nil {
		return nil, fmt.Errorf("sync parent of WAL directory: %w", err)
	}
	return dirFS(dir), nil
}

type dirFS string

func (d dirFS) Path(name string) string { return filepath.Join(string(d), name) }

// OptionsFor returns the options for a host's log in dir. Even an empty log takes about six
// segments, so on a disk below 2 GiB a segment is reduced to about 1/64 of the disk. On tmpfs
// the segments take memory, so they get the minimum size.
func OptionsFor(dir string) Options {
	o := Options{}.withDefaults()
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) != nil || fs.Blocks == 0 {
		return o
	}

	const minSize = 4 << 20
	const tmpfsMagic = 0x01021994 // statfs(2)
	if fs.Type == tmpfsMagic {
		o.SegmentBytes = minSize
	}

	for o.SegmentBytes > minSize && uint64(o.SegmentBytes) >= fs.Blocks*uint64(fs.Bsize)/32 {
		o.SegmentBytes /= 2
	}
	return o
}

// FreeBytes implements SpaceReporter.
func (d dirFS) FreeBytes() (uint64, error) {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(string(d), &fs); err != nil {
		return 0, fmt.Errorf("get free disk space of %s: %w", string(d), err)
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
		if errors.Is(err, os.ErrNotExist) { // it has just been removed
			continue
		}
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

// dirFile is an os.File whose Sync skips metadata such as the modification
// time. On a preallocated file that costs a third of a full fsync.
type dirFile struct{ *os.File }

func openFile(path string, flag int) (File, error) {
	f, err := os.OpenFile(path, flag, 0o600)
	if err != nil {
		return nil, err
	}
	return &dirFile{f}, nil
}

func (f *dirFile) Sync() error { return checkfile.SyncData(f.File) }
