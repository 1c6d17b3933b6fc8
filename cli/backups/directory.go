package backups

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

// This file writes the directory of one backup: it names the files, writes them atomically, locks
// out other backups and removes leftovers. A part is a checksummed sequence of frames. Each vgroup
// has one part that lists its days, and one part with the rows of each day (dayfile.go). The base
// of a backup is the earlier backup whose files it reuses. See docs/internals/format/backup.md.

// A backup directory holds the bytes of the stream format, split into files: one file per vgroup,
// its day files, and the manifest (manifestName). Each file is renamed into place once it is
// complete and durable. The manifest is written last. A sealed backup also has the files of mac.go.
const (
	manifestName     = "whole"
	macName          = manifestName + ".mac"
	vgroupFilePrefix = "vgroup-"
	sumsFilePrefix   = "sums-"
	tempSuffix       = ".unfinished"
)

func vgroupFileName(g id.Group) string { return fmt.Sprint(vgroupFilePrefix, g) }

func sumsFileName(g id.Group) string { return fmt.Sprint(sumsFilePrefix, g) }

// fileNames returns the names of all files of a vgroup.
func fileNames(p backup.PartSummary) []string {
	names := []string{vgroupFileName(p.Shard.Group)}
	if len(p.SumsHash) > 0 {
		names = append(names, sumsFileName(p.Shard.Group))
	}
	for _, days := range splitDays(p.Days, maxFileDays) {
		names = append(names, dayFileName(p.Shard.Group, days))
	}
	return names
}

// backupFileRE matches the files that a backup writes. prune removes no other files.
var backupFileRE = regexp.MustCompile(`^(vgroup-\d+(\.\d{4}-\d\d-\d\d){0,2}|sums-\d+|whole(\.mac)?)(\.\d+\.unfinished)?$`)

// writeFile writes the file name in dir atomically and durably.
func (t *Tool) writeFile(dir location, name string, write func(io.Writer) error) error {
	temp := dir.join(name).temp()
	f, err := temp.create()
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	to := bufio.NewWriterSize(t.protectDataDisk(f), 64<<10)
	if err = write(to); err == nil {
		err = to.Flush()
	}
	if err == nil {
		err = f.Sync()
	}
	if err = closeFile(f, err); err != nil {
		return errors.Join(err, temp.removeAll())
	}
	return temp.rename(dir.join(name))
}

// protectDataDisk returns a writer for f. If f is on the file system of the host's data directory, the
// writer fails rather than use the space that the host needs.
func (t *Tool) protectDataDisk(f *os.File) io.Writer {
	var file, data syscall.Stat_t
	if syscall.Fstat(int(f.Fd()), &file) != nil || syscall.Stat(t.disk.DataDir, &data) != nil || file.Dev != data.Dev {
		return f
	}
	return &guardedFile{f, t.disk}
}

// guardedFile is a file that shares its file system with a host's data.
type guardedFile struct {
	file *os.File
	disk backup.Disk
}

// Write implements io.Writer.
func (g *guardedFile) Write(b []byte) (int, error) {
	var disk syscall.Statfs_t
	knowsSpace := syscall.Fstatfs(int(g.file.Fd()), &disk) == nil
	if knowsSpace && disk.Blocks > 0 && disk.Bavail*uint64(disk.Bsize) < g.disk.ReserveBytes+uint64(len(b)) {
		return 0, fmt.Errorf("the disk also holds the data directory %s, which needs %d MiB free: remove old backups or use another disk",
			g.disk.DataDir, g.disk.ReserveBytes>>20)
	}
	return g.file.Write(b)
}

// createTarget is openTarget, but creates dir if necessary. The parent directory must exist. Otherwise a
// missing mount would fill the file system below it.
func createTarget(dir string) (location, error) {
	if err := createDir(dir); err != nil {
		return location{}, err
	}
	target, err := openTarget(dir)
	if err != nil {
		return location{}, fmt.Errorf("write backup: %w", err)
	}
	return target, nil
}

func createDir(dir string) error {
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	if at := mounts.Missing(absolute); at != "" {
		return fmt.Errorf("%s is listed in /etc/fstab but is not mounted: mount it, or use a directory other than %s", at, dir)
	}
	if err = os.Mkdir(dir, 0o700); err == nil {
		err = checkfile.SyncDir(filepath.Dir(absolute))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}

var errLocked = errors.New("another tnode backup is writing")

// lockDir creates dir if necessary, and locks it against other backups until lock is closed.
func lockDir(dir location) (lock io.Closer, err error) {
	if err := dir.makeDir(); err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	d, err := dir.openDir()
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	// Any other error means that the file system cannot lock directories. Continue without a lock.
	if err := syscall.Flock(int(d.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, closeFile(d, fmt.Errorf("%w to %s: wait for it to finish", errLocked, dir))
	}
	return d, nil
}

// checkUnused refuses a directory that holds anything but an interrupted backup.
func checkUnused(dir location) error {
	files, err := dir.readDir()
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	for _, f := range files {
		switch {
		case f.Name() == manifestName:
			return fmt.Errorf("%s already contains a finished backup: use a new directory", dir)
		case !backupFileRE.MatchString(f.Name()):
			return fmt.Errorf("%s contains other files, such as %s: use a new directory", dir, f.Name())
		}
	}
	return nil
}

// prune removes files, left by an interrupted backup or inherited from the base, that parts do
// not need.
func prune(dir location, parts []backup.PartSummary) error {
	files, err := dir.readDir()
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	needed := map[string]bool{}
	for _, p := range parts {
		for _, name := range fileNames(p) {
			needed[name] = true
		}
	}
	for _, f := range files {
		if !needed[f.Name()] && backupFileRE.MatchString(f.Name()) {
			if err := dir.join(f.Name()).removeAll(); err != nil {
				return fmt.Errorf("write backup: %w", err)
			}
		}
	}
	return nil
}
