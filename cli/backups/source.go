package backups

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/backup"
)

// This file reads a backup for restore and verify. It presents a directory and a stream as the same
// sequence of frames (checksummed records), one vgroup after another.
//
// In a stream, damage ends the read. In a directory, the reader skips the damage, records the loss
// in source.missing, and continues:
//
//	file                  contents                       if it is damaged
//	whole                 manifest: vgroups and users    findVgroups looks for vgroup files
//	vgroup-7              tables, and the list of days   salvage reads every day file of vgroup 7
//	vgroup-7.2026-12-22   rows of one or more days       only the rest of the damaged day is lost
//
// A backup.Part holds no rows. It is a summary (counts and a checksum) of either a vgroup or a day,
// and the variables are named accordingly. Visitors only see summaries of vgroups.

// source is a backup that is being read: a directory or a stream.
type source struct {
	selection Selection
	stream    io.ReadCloser // nil for a directory
	dir       string
	vgroups   []backup.PartSummary // the wanted vgroups of a directory; nil for a stream
	users     []backup.User        // of a stream, known only once it has been read
	missing   []string             // data found missing from the chosen databases so far
}

// visitor receives a frame and the totals of its vgroup so far.
type visitor func(backup.Frame, backup.PartSummary) error

// open opens a backup. from is a backup directory, a series (whose newest backup is used), a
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
	all, err := series(from)
	if err != nil {
		return nil, err
	}
	s.dir = from
	if len(all) > 0 {
		s.dir = all[len(all)-1]
		t.printf("Using the newest backup, %s.", s.dir)
	}
	manifest, err := readManifest(s.dir)
	if err != nil { // salvage the readable vgroups; the caller reports s.missing and fails
		manifest.Parts = findVgroups(s.dir)
		if len(manifest.Parts) > 0 {
			s.missing, err = []string{fmt.Sprintf("the users, and the list of vgroups, so some may be missing: %v", err)}, nil
		}
	}
	s.users = manifest.Users
	s.vgroups = slices.DeleteFunc(manifest.Parts, func(vgroup backup.PartSummary) bool { return !sel.includes(vgroup.Shard.Database) })
	s.missing = append(s.missing, missingLines(manifest.Missing, sel)...)
	return s, err
}

// close releases the source. It was only read, so an error would not matter.
func (s *source) close() {
	if s.stream != nil {
		_ = s.stream.Close()
	}
}

// findVgroups returns the vgroups whose files in dir can be read.
func findVgroups(dir string) (vgroups []backup.PartSummary) {
	files, _ := os.ReadDir(dir) // the caller has an error to report already
	for _, f := range files {
		if strings.HasPrefix(f.Name(), vgroupFilePrefix) && !strings.Contains(f.Name(), ".") {
			if vgroup, err := readVgroupFile(filepath.Join(dir, f.Name())); err == nil {
				vgroups = append(vgroups, vgroup)
			}
		}
	}
	return vgroups
}

// readManifest reads the manifest of the backup in dir.
func readManifest(dir string) (backup.Manifest, error) {
	b, err := os.ReadFile(filepath.Join(dir, manifestName))
	if errors.Is(err, fs.ErrNotExist) {
		return backup.Manifest{}, fmt.Errorf("%w: %s lacks the file %q: it is not a backup, the file was lost, or tnode backup was interrupted. "+
			"Running tnode backup on this directory would replace its contents with current data", backup.ErrTruncated, dir, manifestName)
	}
	if err != nil {
		return backup.Manifest{}, fmt.Errorf("open backup: %w", err)
	}
	manifest, err := backup.DecodeManifest(b)
	if err != nil {
		return manifest, fmt.Errorf("%s: %w", filepath.Join(dir, manifestName), err)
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
			var manifest backup.Manifest
			manifest, err = f.Manifest()
			s.missing, s.users, ended = missingLines(manifest.Missing, s.selection), manifest.Users, true
		default:
			err = visit(f, r.Summary())
		}
		if err != nil {
			return err
		}
	}
}

// errWrongBackup reports a file that is intact but is not the one that the backup lists.
var errWrongBackup = fmt.Errorf("%w: the file belongs to another backup", backup.ErrCorrupt)

// walkGroup visits one vgroup of a backup directory. listed is its entry in the manifest. If the
// vgroup's own file is damaged or does not match that entry, it salvages the day files.
func (s *source) walkGroup(listed backup.PartSummary, visit visitor) error {
	g := &groupReader{source: s, visit: visit, totals: backup.PartSummary{Shard: listed.Shard}}
	if err := visit(backup.Frame{Kind: backup.KindShard}, g.totals); err != nil {
		return err
	}
	name := vgroupFileName(listed.Shard.Group)
	stored, err := readVgroupFile(filepath.Join(s.dir, name))
	if err == nil && !bytes.Equal(stored.Sum, listed.Sum) {
		err = fmt.Errorf("%s: %w", filepath.Join(s.dir, name), errWrongBackup)
	}
	if err != nil {
		g.recordLoss("the tables without rows, and the list of days", err)
		err = g.salvage()
	} else {
		err = g.readAll(stored)
	}
	if err != nil {
		return err
	}
	return visit(backup.Frame{Kind: backup.KindEnd}, g.totals)
}

// groupReader reads the files of one vgroup. Its methods return the visitor's errors, and
// record read errors as losses.
type groupReader struct {
	*source // provides dir and selection, and collects the losses in missing
	visit   visitor
	totals  backup.PartSummary // totals of the files that have been read
}

// recordLoss records data that could not be read.
func (g *groupReader) recordLoss(what string, cause error) {
	g.missing = append(g.missing, fmt.Sprintf("%s, vgroup %d: %s: %v", g.totals.Shard.Database, g.totals.Shard.Group, what, cause))
}

var errNoFile = errors.New("the file is missing")

// readAll visits the vgroup's own file, and then the files of the selected days in vgroup.Days.
// Both the days and the files are sorted by date, so one pass finds the days that have no file.
// For example, if days 1 to 5 are listed and the only file covers 2 to 3, day 1 is recorded as lost
// before that file is read, and days 4 and 5 after it.
func (g *groupReader) readAll(vgroup backup.PartSummary) error {
	g.totals.Days, g.totals.Tables = vgroup.Days, vgroup.Tables
	if err := g.visitFile(vgroupFileName(vgroup.Shard.Group), nil, g.visit); err != nil {
		return err
	}
	names, err := dayFiles(g.dir, vgroup.Shard.Group)
	cause, remaining := cmp.Or(err, errNoFile), vgroup.Days
	for _, name := range names {
		var withoutFile, inFile []backup.Day
		withoutFile, inFile, remaining = cutDays(remaining, name)
		g.recordLostDays(withoutFile, nil, cause)
		if !slices.ContainsFunc(inFile, g.selection.includesDay) {
			continue
		}
		if err := g.visitFile(name, inFile, g.visit); err != nil {
			return err
		}
	}
	g.recordLostDays(remaining, nil, cause)
	return nil
}

// recordLostDays records the selected days that were not read to their end, and reports whether
// there are any. progress tells how much of each day was read; Sum is set only for a complete day.
func (g *groupReader) recordLostDays(days []backup.Day, progress map[backup.Day]backup.PartSummary, cause error) bool {
	days = slices.DeleteFunc(slices.Clone(days), func(d backup.Day) bool { return progress[d].Sum != nil || !g.selection.includesDay(d) })
	var lostRows, totalRows uint64
	for _, d := range days {
		lostRows += d.Rows - min(progress[d].Rows, d.Rows)
		totalRows += d.Rows
	}
	if len(days) > 0 {
		g.recordLoss(fmt.Sprintf("lost %s of %s of %s", formatCount(lostRows), formatRows(totalRows), dayRange(days, " to ")), cause)
	}
	return len(days) > 0
}

// salvage reads the days of a vgroup whose own file is damaged. Each table in a day carries
// its columns and tags, which define its super table.
func (g *groupReader) salvage() error {
	names, err := dayFiles(g.dir, g.totals.Shard.Group)
	if err != nil {
		g.recordLoss("all rows", err)
	}
	defined := map[string]bool{"": true} // super tables visited so far; a normal table needs none
	defineAndVisit := func(f backup.Frame, vgroup backup.PartSummary) error {
		tables, err := f.Tables()
		if err != nil {
			return err
		}
		for _, t := range tables {
			if defined[t.Stable] {
				continue
			}
			defined[t.Stable] = true
			stable := backup.Stable{Name: t.Stable, Columns: t.Columns(), Tags: t.Tags}
			if err := g.visit(stable.Frame(), vgroup); err != nil {
				return err
			}
		}
		return g.visit(f, vgroup)
	}
	for _, name := range names {
		if err := g.visitFile(name, nil, defineAndVisit); err != nil {
			return err
		}
	}
	return nil
}

// visitFile visits the super tables and tables of one file, and adds its counts to g.totals. Every
// frame has its own checksum, so no damaged row is visited.
//
// wantDays lists the days that the file must hold. Only the selected ones among them are visited.
// If wantDays is nil, as for the vgroup's own file and during salvage, the whole file is visited.
func (g *groupReader) visitFile(name string, wantDays []backup.Day, visit visitor) error {
	progress := map[backup.Day]backup.PartSummary{}
	damage, err := scanFile(filepath.Join(g.dir, name), func(f backup.Frame, day backup.PartSummary, _ int64) error {
		if wantDays != nil && (!slices.Contains(wantDays, day.Day) || !g.selection.includesDay(day.Day)) {
			return nil
		}
		previous := progress[day.Day] // the counts are cumulative, so add only the increase
		progress[day.Day] = day
		g.totals = g.totals.AddDay(backup.PartSummary{Rows: day.Rows - previous.Rows, Bytes: day.Bytes - previous.Bytes})
		if f.Kind != backup.KindStable && f.Kind != backup.KindTables {
			return nil
		}
		return visit(f, g.totals)
	})
	if err != nil {
		return err
	}
	lost := g.recordLostDays(wantDays, progress, cmp.Or(damage, fmt.Errorf("%s: %w", name, errWrongBackup)))
	unselected := func(d backup.Day) bool { return !g.selection.includesDay(d) }
	// Report damage that no lost day accounts for, unless it may lie in a day that was not
	// selected.
	if damage != nil && !lost && !slices.ContainsFunc(wantDays, unselected) {
		g.recordLoss("a part of a file", damage)
	}
	return nil
}
