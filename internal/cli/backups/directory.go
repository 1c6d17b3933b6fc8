package backups

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

// A backup in a directory is the bytes of the stream, cut into files: one for each part,
// and the end. Each gets its name when it is whole and durable, the end last.
const (
	wholeName  = "whole"
	partPrefix = "vgroup-"
	unfinished = ".unfinished"
)

func partName(g id.Group) string { return fmt.Sprint(partPrefix, g) }

// keep writes a file that is there as a whole or not at all.
func keep(dir, name string, write func(io.Writer) error) error {
	f, err := os.CreateTemp(dir, name+".*"+unfinished)
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	defer os.Remove(f.Name()) // does nothing once it has its name
	err = write(f)
	if err == nil {
		err = f.Sync()
	}
	if err = finish(f, err); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), filepath.Join(dir, name)); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return syncDir(dir)
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return finish(d, d.Sync())
}

// prepare makes the directory of a new backup, or of one that was interrupted. What it lies in
// has to be there: else a disk that is not mounted would fill the one below.
func prepare(dir string) error {
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	if at := mounts.Missing(absolute); at != "" {
		return fmt.Errorf("the disk that /etc/fstab has at %s is not mounted: mount it, or name another directory than %s", at, dir)
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("write backup: %w", err)
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	for _, f := range files {
		switch {
		case f.Name() == wholeName:
			return fmt.Errorf("%s holds a whole backup already: name a new directory", dir)
		case !strings.HasPrefix(f.Name(), partPrefix) && !strings.HasSuffix(f.Name(), unfinished):
			return fmt.Errorf("%s holds other files, as %s: name a new directory", dir, f.Name())
		}
	}
	return nil
}

// prune removes what an interrupted backup has left and this one does not have.
func prune(dir string, parts []backup.Part) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	for _, f := range files {
		if !slices.ContainsFunc(parts, func(p backup.Part) bool { return partName(p.Shard.Group) == f.Name() }) {
			if err := os.Remove(filepath.Join(dir, f.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("write backup: %w", err)
			}
		}
	}
	return nil
}
