package backups

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/backup"
)

// This file reads a backup for restore and verify. It presents a directory and a stream (a backup
// in one file or on standard input) as the same sequence of frames (checksummed records),
// one vgroup after another.
//
// In a stream, damage ends the read. In a directory, the reader skips the damage, records the loss
// in source.missing, and continues:
//
//	file                  contents                       if it is damaged
//	whole                 manifest: vgroups and users    findVgroups looks for vgroup files
//	vgroup-7              tables, and the list of days   salvage reads every day file of vgroup 7
//	vgroup-7.2026-12-22   rows of one or more days       only the rest of the damaged day is lost
//
// A backup.PartSummary holds no rows. It is a summary (counts and a checksum) of either a vgroup or a day,
// and the variables are named accordingly. Visitors only see summaries of vgroups.

// source is a backup that is being read: a directory or a stream.
type source struct {
	selection Selection
	stream    io.ReadCloser // nil for a directory
	dir       location
	bases     []location           // day files that dir shares with these backups are skipped
	vgroups   []backup.PartSummary // the wanted vgroups of a directory; nil for a stream
	manifest  backup.Manifest      // of a stream, known only once it has been read
	missing   []string             // data found missing from the chosen databases so far
}

// visitor receives a frame and the totals of its vgroup so far.
type visitor func(backup.Frame, backup.PartSummary) error

// open opens a backup. from is a backup directory, a directory of backups (the newest is used), a
// stream saved to a file, or "-" for standard input. In a directory, only the chosen databases and
// days are read.
func (t *Tool) open(from string, sel Selection) (*source, error) {
	s := &source{selection: sel}
	if from == "-" {
		s.stream = os.Stdin
		return s, nil
	}
	info, err := os.Stat(from)
	if err != nil {
		return nil, fmt.Errorf("open backup: %w", err)
	}
	if !info.IsDir() {
		s.stream, err = os.Open(from)
		return s, err
	}
	if s.dir, err = openTarget(from); err != nil {
		return nil, fmt.Errorf("open backup: %w", err)
	}
	newest, err := newestIn(s.dir)
	if !newest.isZero() {
		s.dir = newest
		t.printf("Using the newest backup, %s.", s.dir)
	}
	if err == nil {
		err = s.readContents()
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// newestIn returns the newest backup in the directory of a schedule or a series. It is zero for any other directory.
func newestIn(dir location) (location, error) {
	all, err := series(dir)
	if err != nil {
		return location{}, err
	}
	newest, err := newestScheduled(dir) // preferred to a series from before the schedule
	if err == nil && newest.isZero() && len(all) > 0 {
		newest = all[len(all)-1]
	}
	return newest, err
}

// readContents reads the lists of vgroups and users of s.dir.
func (s *source) readContents() error {
	manifest, err := readManifest(s.dir)
	if err != nil { // salvage the readable vgroups; the caller reports s.missing and fails
		manifest.Parts = findVgroups(s.dir)
		if len(manifest.Parts) > 0 {
			s.missing, err = []string{fmt.Sprintf("the users, and the list of vgroups, so some may be missing: %v", err)}, nil
		}
	}
	for _, vgroup := range manifest.Parts {
		if err := vgroup.Shard.Check(); err != nil {
			return fmt.Errorf("%s: %w", s.dir, err)
		}
	}
	s.manifest = manifest
	s.vgroups = slices.DeleteFunc(slices.Clone(manifest.Parts), func(vgroup backup.PartSummary) bool { return !s.selection.includes(vgroup.Shard.Database) })
	s.missing = append(s.missing, missingLines(manifest.Missing, s.selection)...)
	return err
}

// visits reports whether walk visits the rows of a day. In a stream, it cannot skip any.
func (s *source) visits(d backup.Day) bool { return s.stream != nil || s.selection.includesDay(d) }

// close releases the source. It was only read, so an error would not matter.
func (s *source) close() {
	if s.stream != nil {
		_ = s.stream.Close()
	} else {
		s.dir.close()
	}
}

// findVgroups returns the vgroups whose files in dir can be read.
func findVgroups(dir location) (vgroups []backup.PartSummary) {
	files, _ := dir.readDir() // the caller has an error to report already
	for _, f := range files {
		if strings.HasPrefix(f.Name(), vgroupFilePrefix) && !strings.Contains(f.Name(), ".") {
			if vgroup, err := readVgroupFile(dir.join(f.Name())); err == nil {
				vgroups = append(vgroups, vgroup)
			}
		}
	}
	return vgroups
}

// maxManifestBytes exceeds the size of the largest frame.
const maxManifestBytes = 32 << 20

// readManifest reads the manifest of the backup in dir.
func readManifest(dir location) (backup.Manifest, error) {
	var b bytes.Buffer
	err := copyRange(&b, dir.join(manifestName), 0, maxManifestBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return backup.Manifest{}, fmt.Errorf("%w: %s lacks the file %q: it is not a backup, the file was lost, or tnode backup was interrupted. "+
			"Running tnode backup on this directory would replace its contents with current data", backup.ErrTruncated, dir, manifestName)
	}
	if err != nil {
		return backup.Manifest{}, fmt.Errorf("open backup: %w", err)
	}
	manifest, err := backup.DecodeManifest(b.Bytes())
	if err != nil {
		return manifest, fmt.Errorf("%s: %w", dir.join(manifestName), err)
	}
	return manifest, nil
}

// walk visits, for each vgroup, one KindShard frame, its super tables and tables, and one
// KindEnd frame. In a directory it continues past damaged files and adds them to s.missing.
// In a stream, damage is an error. Small frames of rows are merged.
func (s *source) walk(visit visitor) error {
	var current backup.PartSummary
	joiner := backup.NewJoiner(func(f backup.Frame) error { return visit(f, current) })
	err := s.walkFrames(func(f backup.Frame, vgroup backup.PartSummary) error {
		current = vgroup
		return joiner.Add(f)
	})
	return cmp.Or(err, joiner.Flush()) // rows before the damage in a stream are visited, too
}

func (s *source) walkFrames(visit visitor) error {
	if s.stream != nil {
		return s.walkStream(visit)
	}
	for _, vgroup := range s.vgroups {
		if err := s.walkGroup(vgroup, visit); err != nil {
			return err
		}
	}
	return nil
}

func (s *source) walkStream(visit visitor) error {
	for r, ended := backup.NewReader(s.stream), false; ; {
		f, err := r.Next()
		switch {
		case errors.Is(err, io.EOF) && ended:
			return nil
		case errors.Is(err, io.EOF):
			return fmt.Errorf("%w: the manifest is missing", backup.ErrTruncated)
		case err != nil:
			return err
		case f.Kind == backup.KindManifest:
			s.manifest, err = f.Manifest()
			s.missing, ended = missingLines(s.manifest.Missing, s.selection), true
		default:
			err = visit(f, r.Summary())
		}
		if err != nil {
			return err
		}
	}
}
