package backups

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file finds the days of a vgroup that need no download. An incremental backup starts from the
// day files of an earlier backup, its base, in the same way that a resumed backup starts from its
// own. A day (backup.Day) is the vgroup's rows with timestamps in one day. A day file holds the range
// of days that its name gives.
//
// Invariant: a file with its final name is replaced or removed, but never modified, because another
// backup may share it.

// newestWith returns the newest of the bases that has a vgroup, or "". bases is sorted oldest first.
func newestWith(bases []string, g id.Group) (base string) {
	for _, b := range bases {
		if exists(filepath.Join(b, vgroupFileName(g))) {
			base = b
		}
	}
	return base
}

// linkFromBase links or copies the days of a vgroup from base into dir. It does not check the files;
// intactDays does.
func (t *Tool) linkFromBase(ctx context.Context, dir, base string, g id.Group) error {
	if base == "" {
		return nil
	}
	names, err := dayFiles(base, g)
	if err != nil {
		return fmt.Errorf("read the base backup: %w", err)
	}
	for _, name := range names {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		from := filepath.Join(base, name)
		if err := os.Link(from, filepath.Join(dir, name)); err == nil || errors.Is(err, fs.ErrExist) {
			continue
		}
		if err := t.writeFile(dir, name, func(to io.Writer) error { return copyFile(to, from) }); err != nil {
			t.printf("%v: downloading its rows from the cluster instead", err)
		}
	}
	return nil
}

func copyFile(to io.Writer, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(to, f)
	return err
}

// dayIndex lists the intact days that a directory holds of one vgroup.
//
// Invariant: a day file is only replaced by one with the same range. So a day is never
// needed from a file that has been replaced.
type dayIndex struct {
	days  map[backup.Day]storedDay
	files map[string][]backup.Day // the contents of each undamaged file, by name
	// base is the vgroup's part in an earlier backup or attempt, or zero. Its days need not be on disk.
	base backup.PartSummary
}

// known returns the body of the request for the vgroup s.
func (x dayIndex) known(s backup.Shard) backup.Known {
	k := backup.Known{Digests: backup.DigestSet{}}
	for d := range x.days {
		if len(k.Digests) < backup.MaxDigests {
			k.Digests[d.Digest] = true
		}
	}
	if x.base.Shard.Cluster == s.Cluster && len(x.base.Days) <= backup.MaxDigests {
		k.Versions, k.Days = x.base.Shard.DayVersions, x.base.Days
	}
	return k
}

// storedDay is the summary of one day and its location on disk.
type storedDay struct {
	backup.PartSummary
	path   string
	offset int64
}

// copyTo copies and verifies the part of the day.
func (d storedDay) copyTo(to io.Writer) error {
	f, err := os.Open(d.path)
	if err != nil {
		return err
	}
	defer f.Close()
	from := bufio.NewReader(io.NewSectionReader(f, d.offset, int64(d.Bytes)))
	if _, err = copyPart(to, from, func(backup.PartSummary) {}); errors.Is(err, errTruncated) {
		distrust(d.path)
	}
	return err
}

// verifyGenerations is the number of consecutive backups that together verify all the files that they share.
const verifyGenerations = 30

// trustedDay returns the contents of a file of the base from its header alone. It trusts no file whose turn
// has come, that was modified since the base was finished, or that has several days and is therefore small.
func (t *Tool) trustedDay(path string, baseFinished time.Time) (_ backup.PartSummary, trusted bool) {
	f, err := os.Open(path)
	if err != nil {
		return backup.PartSummary{}, false
	}
	defer f.Close()
	info, statErr := f.Stat()
	day, err := backup.ReadDay(f)
	if statErr != nil || err != nil {
		return backup.PartSummary{}, false
	}
	due := (uint64(day.Number)+t.generation)%verifyGenerations == 0
	modified := info.ModTime().After(baseFinished)
	isOneDay := filepath.Ext(path) == "."+day.String()
	return backup.PartSummary{Day: day, Rows: day.Rows, Bytes: uint64(info.Size())}, isOneDay && !due && !modified
}

// distrust makes the next backup verify a file in which damage was found, and so replace it. If the file is
// read-only, the rotation does that later.
func distrust(path string) {
	_ = os.Chtimes(path, time.Time{}, time.Now())
}

// finishedAt returns when the manifest of a backup was written, or the zero time if it has none.
func finishedAt(dir string) time.Time {
	info, err := os.Stat(filepath.Join(dir, manifestName))
	if dir == "" || err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// intactDays returns the days of a vgroup in dir that are trusted or pass verification. That keeps damage
// in the base from spreading to more than verifyGenerations newer backups.
func (t *Tool) intactDays(ctx context.Context, dir, base string, g id.Group) (dayIndex, error) {
	baseFinished := finishedAt(base)
	s := dayIndex{days: map[backup.Day]storedDay{}, files: map[string][]backup.Day{}}
	names, err := dayFiles(dir, g)
	if err != nil {
		return s, fmt.Errorf("write backup: %w", err)
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
		if p, trusted := t.trustedDay(path, baseFinished); trusted {
			s.files[name], s.days[p.Day] = []backup.Day{p.Day}, storedDay{p, path, 0}
			continue
		}
		damage, err := scanFile(path, func(f backup.Frame, p backup.PartSummary, offset int64) error {
			if f.Kind == backup.KindEnd {
				s.files[name] = append(s.files[name], p.Day)
				if _, within, _ := cutDays([]backup.Day{p.Day}, name); len(within) > 0 {
					s.days[p.Day] = storedDay{p, path, offset}
				}
			}
			return context.Cause(ctx)
		})
		if err != nil {
			return s, err
		}
		if damage != nil {
			delete(s.files, name)
			t.printf("%v: downloading the damaged rows from the cluster; verify the older backups, which may share the file", damage)
		}
	}
	return s, nil
}
