package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

const (
	// slowSync is a write that clients feel: each of theirs waits for one on both hosts.
	slowSync = 20 * time.Millisecond
	// syncs are tried, of which the middle one counts.
	syncs = 11
)

// Disk looks at the disk of a data directory: is it the right one, has it room, and how long
// does it take until a write is safe?
func Disk(dir string, least uint64) []Finding {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) || empty(dir) {
		if at := mounts.Missing(dir); at != "" {
			return []Finding{critical("disk", "mount "+at, "%s is empty, and the disk that /etc/fstab has at %s is not mounted", dir, at)}
		}
	}
	there := dir
	for _, err := os.Stat(there); errors.Is(err, fs.ErrNotExist) && there != filepath.Dir(there); _, err = os.Stat(there) {
		there = filepath.Dir(there) // the first start makes the rest
	}
	var list []Finding
	var room unix.Statfs_t
	if err := unix.Statfs(there, &room); err != nil {
		return []Finding{critical("disk", "", "%s can't be looked at: %v", there, err)}
	}
	free := room.Bavail * uint64(room.Bsize) //nolint:gosec // a size is not negative
	if free < least {
		list = append(list, critical("disk", "make room, or set another directory", "%s has %d MB free, and wants %d", dir, free>>20, least>>20))
	}
	took, err := syncTime(there)
	switch {
	case err != nil:
		list = append(list, critical("disk", "look at the owner of the directory, and at the log of the kernel (dmesg)", "%s takes no file: %v", there, err))
	case took > slowSync:
		list = append(list, warning("disk", "a disk with a cache that survives a power cut makes all writes faster",
			"a write to %s is safe after %v, and every statement waits for that", there, took.Round(time.Millisecond)))
	}
	if len(list) == 0 {
		list = append(list, fine("disk", "%s has %.1f GB free, and a write is safe after %v", dir, float64(free)/(1<<30), took.Round(10*time.Microsecond)))
	}
	return list
}

func empty(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && len(entries) == 0
}

// syncTime is how long a small write takes until the disk has it.
func syncTime(dir string) (time.Duration, error) {
	f, err := os.CreateTemp(dir, ".doctor-")
	if err != nil {
		return 0, fmt.Errorf("write a file: %w", err)
	}
	defer os.Remove(f.Name())
	defer f.Close()
	var took []time.Duration
	for range syncs {
		began := time.Now()
		if _, err := f.Write(make([]byte, 4096)); err != nil {
			return 0, fmt.Errorf("write a file: %w", err)
		}
		if err := f.Sync(); err != nil {
			return 0, fmt.Errorf("sync a file: %w", err)
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return took[syncs/2], nil
}
