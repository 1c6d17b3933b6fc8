package backups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"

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

// linkFromBase links or copies the days of a vgroup into dir, from the newest of the bases that
// has the vgroup. bases is sorted oldest first. It does not check the files; intactDays does.
func (t *Tool) linkFromBase(ctx context.Context, dir string, bases []string, g id.Group) error {
	base := ""
	for _, b := range bases {
		if exists(filepath.Join(b, vgroupFileName(g))) {
			base = b
		}
	}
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
		if err := t.writeFile(dir, name, func(to io.Writer) error { return copyRange(to, from, 0, math.MaxInt64) }); err != nil {
			t.printf("%v: downloading its rows from the cluster instead", err)
		}
	}
	return nil
}

// copyRange copies up to n bytes of a file, starting at offset.
func copyRange(to io.Writer, name string, offset, n int64) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(to, io.NewSectionReader(f, offset, n))
	return err
}

// dayIndex lists the intact days that a directory holds of one vgroup.
//
// Invariant: a day file is only replaced by one with the same range. So a day is never
// needed from a file that has been replaced.
type dayIndex struct {
	days  map[backup.Day]storedDay
	files map[string][]backup.Day // the contents of each undamaged file, by name
}

// storedDay is the summary of one day and its location on disk.
type storedDay struct {
	backup.PartSummary
	path   string
	offset int64
}

// intactDays verifies the day files of a vgroup in dir and returns the intact days. The check keeps
// damage in a base from spreading to newer backups.
func (t *Tool) intactDays(ctx context.Context, dir string, g id.Group) (dayIndex, error) {
	s := dayIndex{map[backup.Day]storedDay{}, map[string][]backup.Day{}}
	names, err := dayFiles(dir, g)
	if err != nil {
		return s, fmt.Errorf("write backup: %w", err)
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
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
