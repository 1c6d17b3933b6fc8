package backups

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

// This file defines the layout of backups on disk: a backup directory, a series of backups, and the
// day files that backups share. A part is a checksummed sequence of frames. Each vgroup has one
// part that lists its days, and one part with the rows of each day. The base of a backup is the
// earlier backup whose files it reuses. See docs/internals/format/backup.md.

// A backup directory holds the bytes of the stream format, split into files: one file per vgroup,
// its day files, and the manifest (manifestName). Each file is renamed into place once it is
// complete and durable. The manifest is written last.
const (
	manifestName = "whole"
	partPrefix   = "vgroup-"
	tempSuffix   = ".unfinished"
)

func partName(g id.Group) string { return fmt.Sprint(partPrefix, g) }

// fileNames returns the names of a vgroup's file and its day files, in stream order.
func fileNames(p backup.Part) []string {
	names := []string{partName(p.Shard.Group)}
	for _, days := range splitDays(p.Days, maxFileDays) {
		names = append(names, dayFileName(p.Shard.Group, days))
	}
	return names
}

// backupFileRE matches the files that a backup writes. prune removes no other files.
var backupFileRE = regexp.MustCompile(`^(vgroup-\d+(\.\d{4}-\d\d-\d\d){0,2}|whole)(\.\d+\.unfinished)?$`)

// writeFile writes the file name in dir atomically and durably.
func (t *Tool) writeFile(dir, name string, write func(io.Writer) error) error {
	f, err := os.CreateTemp(dir, name+".*"+tempSuffix)
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	defer os.Remove(f.Name()) // a no-op after the rename
	to := bufio.NewWriterSize(t.guard(f), 64<<10)
	if err = write(to); err == nil {
		err = to.Flush()
	}
	if err == nil {
		err = f.Sync()
	}
	if err = closeFile(f, err); err != nil {
		return err
	}
	return checkfile.Rename(f.Name(), filepath.Join(dir, name))
}

// guard returns a writer for f. If f is on the file system of the host's data directory, the
// writer fails rather than use the space that the host needs.
func (t *Tool) guard(f *os.File) io.Writer {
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
	if syscall.Fstatfs(int(g.file.Fd()), &disk) == nil && disk.Blocks > 0 && disk.Bavail*uint64(disk.Bsize) < g.disk.ReserveBytes+uint64(len(b)) {
		return 0, fmt.Errorf("the disk also holds the data directory %s, which needs %d MiB free: remove old backups or use another disk",
			g.disk.DataDir, g.disk.ReserveBytes>>20)
	}
	return g.file.Write(b)
}

// lockDir creates dir if necessary and locks it against other backups until lock is closed. The
// parent directory must exist. Otherwise a missing mount would fill the file system below it.
func lockDir(dir string) (lock io.Closer, err error) {
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	if at := mounts.Missing(absolute); at != "" {
		return nil, fmt.Errorf("%s is listed in /etc/fstab but is not mounted: mount it, or use a directory other than %s", at, dir)
	}
	if err = os.Mkdir(dir, 0o700); err == nil {
		err = checkfile.SyncDir(filepath.Dir(absolute))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	d, err := os.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	// Any other error means that the file system cannot lock directories. Continue without a lock.
	if err := syscall.Flock(int(d.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, closeFile(d, fmt.Errorf("another tnode backup is writing to %s: wait for it to finish", dir))
	}
	return d, nil
}

// checkUnused refuses a directory that holds anything but an interrupted backup.
func checkUnused(dir string) error {
	files, err := os.ReadDir(dir)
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
func prune(dir string, parts []backup.Part) error {
	files, err := os.ReadDir(dir)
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
			if err := os.Remove(filepath.Join(dir, f.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("write backup: %w", err)
			}
		}
	}
	return nil
}

// A series is a directory of backups with names such as 000012-2026-12-22T023000Z. The
// sequence number orders them. The time is only for people, because the clock may be wrong.
// A backup gets such a name only when it is finished, and loses it before it is deleted, so a
// crash never leaves a partial backup in the series.
const (
	seriesLayout = "2006-01-02T150405Z"
	nextName     = ".tnode-next"
	removedName  = ".tnode-removed"
)

var seriesNameRE = regexp.MustCompile(`^(\d{6,18})-\d{4}-\d\d-\d\dT\d{6}Z$`)

// sequence returns the sequence number of a backup in a series, or 0 for any other path.
func sequence(path string) (n int) {
	if m := seriesNameRE.FindStringSubmatch(filepath.Base(path)); m != nil {
		n, _ = strconv.Atoi(m[1]) // the pattern admits only numbers that fit
	}
	return n
}

// series returns the paths of the backups in a directory, oldest first.
func series(dir string) (paths []string, err error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list backups: %w", err)
	}
	for _, f := range files {
		if path := filepath.Join(dir, f.Name()); f.IsDir() && sequence(path) > 0 && exists(filepath.Join(path, manifestName)) {
			paths = append(paths, path)
		}
	}
	slices.SortStableFunc(paths, func(a, b string) int { return sequence(a) - sequence(b) })
	return paths, nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// SaveNext adds a backup to the series in a directory, and then removes the expired ones.
// If some vgroups cannot be read, it keeps the backup and returns an error that lists them.
func (t *Tool) SaveNext(ctx context.Context, databases []string, dir string, count int) error {
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if exists(filepath.Join(dir, manifestName)) {
		return fmt.Errorf("%s is a single backup; with --keep, specify the directory that contains the series", dir)
	}
	older, err := series(dir)
	if err != nil {
		return err
	}
	next := filepath.Join(dir, nextName)
	// A previous run may have crashed after it wrote the manifest, but before the rename.
	if err := os.Remove(filepath.Join(next, manifestName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("write backup: %w", err)
	}
	result := t.save(ctx, databases, next, older)
	if result != nil && !errors.Is(result, errIncomplete) {
		return result
	}
	number := 1
	if len(older) > 0 {
		number += sequence(older[len(older)-1])
	}
	path := filepath.Join(dir, fmt.Sprintf("%06d-%s", number, time.Now().UTC().Format(seriesLayout)))
	if err := checkfile.Rename(next, path); err != nil {
		return fmt.Errorf("rename backup: %w", err)
	}
	t.printf("Saved to %s.", path)
	for _, old := range expired(append(older, path), count) {
		if err := remove(old); err != nil {
			return fmt.Errorf("remove an old backup: %w", err)
		}
		t.printf("Removed %s.", old)
	}
	return result
}

// expired returns the backups to delete. A complete backup expires when there are count newer
// complete ones. An incomplete backup expires when there are count newer ones of any kind.
func expired(paths []string, count int) (old []string) {
	newer, newerComplete := 0, 0
	for _, path := range slices.Backward(paths) {
		w, err := readManifest(path)
		complete := err == nil && len(w.Missing) == 0
		// A backup whose manifest is unreadable is kept like a complete one, but does not count
		// as one.
		if newerComplete >= count || newer >= count && len(w.Missing) > 0 {
			old = append(old, path)
		}
		if newer++; complete {
			newerComplete++
		}
	}
	return old
}

// remove deletes a backup of a series. It renames the backup first, so that a crash cannot leave
// a partial backup in the series.
func remove(path string) error {
	removed := filepath.Join(filepath.Dir(path), removedName)
	if err := os.RemoveAll(removed); err != nil {
		return err
	}
	if err := checkfile.Rename(path, removed); err != nil {
		return err
	}
	return os.RemoveAll(removed)
}

// A day file holds the parts of one or more consecutive days of a vgroup. Its name gives the
// range: vgroup-7.2026-12-22, or vgroup-7.2025-01-01.2025-12-31. Readers rely only on the
// names, so these limits are not part of the format.
const (
	maxFileDays = 512     // a power of two
	maxFileRows = 1 << 16 // for a file with several days; limits the rewrite after one row changes
	minFileDays = 8       // ranges with fewer days get one file per day, which later backups can share
)

// splitDays groups days, which are in order, into files. It halves aligned ranges of width
// days until they are small enough. A change in one range therefore never moves the
// boundaries of another, whose file remains shared with the base.
// width must be a power of two, so that n&-width rounds n down to a multiple of it.
func splitDays(days []backup.Day, width int64) (files [][]backup.Day) {
	for len(days) > 0 {
		n, rows := 0, uint64(0)
		for ; n < len(days) && days[n].Number&-width == days[0].Number&-width; n++ {
			rows += days[n].Rows
		}
		if width == 1 || n >= minFileDays && rows <= maxFileRows {
			files = append(files, days[:n])
		} else {
			files = append(files, splitDays(days[:n], width/2)...)
		}
		days = days[n:]
	}
	return files
}

// dayFileName returns the name of the file that holds days.
func dayFileName(g id.Group, days []backup.Day) string {
	return partName(g) + "." + dayRange(days, ".")
}

// dayRange returns the date of a single day, or the first and last date joined by sep.
func dayRange(days []backup.Day, sep string) string {
	if len(days) == 1 {
		return days[0].String()
	}
	return days[0].String() + sep + days[len(days)-1].String()
}

// dayFiles returns the names of a vgroup's day files in dir, oldest first.
func dayFiles(dir string, g id.Group) (names []string, err error) {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		if name := f.Name(); strings.HasPrefix(name, partName(g)+".") && backupFileRE.MatchString(name) && !strings.HasSuffix(name, tempSuffix) {
			names = append(names, name)
		}
	}
	return names, err
}

// cutDays splits days into those before, within and after the range of a day file's name.
func cutDays(days []backup.Day, name string) (before, within, after []backup.Day) {
	dates := strings.Split(name, ".")[1:]
	byDate := func(d backup.Day, date string) int { return cmp.Compare(d.String(), date) }
	lo, _ := slices.BinarySearchFunc(days, dates[0], byDate)
	n, found := slices.BinarySearchFunc(days[lo:], dates[len(dates)-1], byDate)
	if found {
		n++
	}
	return days[:lo], days[lo : lo+n], days[lo+n:]
}

// scanFile visits the intact frames of a day file, each with its part so far and the offset
// of that part. After damage it resumes at the next part, so damage costs only the rest of
// one day. It returns the first damage, which includes a failure to open the file, and
// separately the error of visit that ended the scan.
func scanFile(name string, visit func(f backup.Frame, p backup.Part, offset int64) error) (damage, visitErr error) {
	file, err := os.Open(name)
	if err != nil {
		return err, nil
	}
	defer file.Close()
	from := bufio.NewReaderSize(file, 64<<10)
	for offset := int64(0); ; {
		p, err := backup.ReadPart(from, func(f backup.Frame, p backup.Part) error {
			visitErr = visit(f, p, offset)
			return visitErr
		})
		if visitErr != nil {
			return damage, visitErr
		}
		if err == nil {
			offset += int64(p.Bytes)
			if _, err := from.Peek(1); errors.Is(err, io.EOF) {
				return damage, nil
			}
			continue
		}
		damage = cmp.Or(damage, fmt.Errorf("%s: %w", name, err))
		if _, err := file.Seek(offset+1, io.SeekStart); err != nil {
			return damage, nil
		}
		from.Reset(file)
		skipped, found := backup.SkipToPart(from)
		if !found {
			return damage, nil
		}
		offset += 1 + skipped
	}
}
