package backups

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file reads one vgroup from a backup directory, and recovers as much as possible if files are
// damaged. The vgroup's own file (vgroup-7) lists its tables and days. The day files
// (vgroup-7.2026-12-22) hold the rows, as checksummed records called frames. A backup.PartSummary is only
// a summary, of either the vgroup or one day.
//
// Invariant: no damaged row reaches the visitor. Losses are recorded in source.missing.

// errWrongBackup reports a file that is intact but is not the one that the backup lists.
var errWrongBackup = fmt.Errorf("%w: the file belongs to another backup", backup.ErrCorrupt)

// walkGroup visits one vgroup of a backup directory. listed is its entry in the manifest. If the
// vgroup's own file is damaged or does not match that entry, it salvages the day files. If the seal
// covers that file but not the days, it fails at a mismatch instead: the file has changed since unseal read it.
func (s *source) walkGroup(listed backup.PartSummary, visit visitor) error {
	g := &groupReader{source: s, visit: visit, totals: backup.PartSummary{Shard: listed.Shard}, finished: map[int64]bool{}}
	if s.checksRows {
		g.loadSums(listed)
	}
	if err := visit(backup.Frame{Kind: backup.KindShard}, g.totals); err != nil {
		return err
	}
	stored, err := s.readListedVgroup(listed)
	if errors.Is(err, errWrongBackup) && s.isUnsealed && !s.checksRows {
		return err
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

// readListedVgroup reads the file of a vgroup in the manifest. It returns errWrongBackup if the file is intact but differs.
func (s *source) readListedVgroup(listed backup.PartSummary) (backup.PartSummary, error) {
	path := s.dir.join(vgroupFileName(listed.Shard.Group))
	stored, err := readVgroupFile(path)
	if err == nil && !bytes.Equal(stored.Sum, listed.Sum) {
		err = fmt.Errorf("%s: %w", path, errWrongBackup)
	}
	return stored, err
}

// groupReader reads the files of one vgroup. Its methods return the visitor's errors, and
// record read errors as losses.
type groupReader struct {
	*source // provides dir and selection, and collects the losses in missing
	visit   visitor
	totals  backup.PartSummary // totals of the files that have been read

	sums     *backup.Sums   // if not nil, only the parts that it lists are visited
	finished map[int64]bool // the numbers of the days that were read to their end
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
	base := newestWith(g.bases, vgroup.Shard.Group)
	cause, remaining := cmp.Or(err, errNoFile), vgroup.Days
	for _, name := range names {
		var withoutFile, inFile []backup.Day
		withoutFile, inFile, remaining = cutDays(remaining, name)
		g.recordLostDays(withoutFile, nil, cause)
		if !slices.ContainsFunc(inFile, g.selection.includesDay) {
			continue
		}
		if isShared(name, g.dir, base) {
			g.skippedShared = true
			continue
		}
		if err := g.visitFile(name, inFile, g.visit); err != nil {
			return err
		}
	}
	g.recordLostDays(remaining, nil, cause)
	return nil
}

// isShared reports whether a file of dir is a hard link to that of base, which may be zero.
func isShared(name string, dir, base location) bool {
	if base.isZero() {
		return false
	}
	own, ownErr := dir.join(name).stat()
	other, err := base.join(name).stat()
	return ownErr == nil && err == nil && os.SameFile(own, other)
}

// recordLostDays records the selected days that were not read to their end, and reports whether
// there are any. progress records how much of each day was read; Sum is set only for a complete day.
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
		tables, err := f.Tables(&block.Decoder{})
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
	if g.sums != nil {
		g.recordUnreadDays()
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
	damage, err := scanAuthentic(g.dir.join(name), g.sums, func(f backup.Frame, day backup.PartSummary, _ int64) error {
		if wantDays != nil && (!slices.Contains(wantDays, day.Day) || !g.selection.includesDay(day.Day)) {
			return nil
		}
		previous := progress[day.Day] // the counts are cumulative, so add only the increase
		progress[day.Day] = day
		if f.Kind == backup.KindEnd {
			g.finished[day.Day.Number] = true
		}
		g.totals = g.totals.AddDay(backup.PartSummary{Rows: day.Rows - previous.Rows, Bytes: day.Bytes - previous.Bytes})
		if f.Kind != backup.KindStable && !f.Kind.HasTables() {
			return nil
		}
		return visit(f, g.totals)
	})
	if err != nil {
		return err
	}
	lost := g.recordLostDays(wantDays, progress, cmp.Or(damage, fmt.Errorf("%s: %w", name, errWrongBackup)))
	if damage != nil || lost {
		distrust(g.dir.join(name))
	}
	unselected := func(d backup.Day) bool { return !g.selection.includesDay(d) }
	// Report damage that no lost day accounts for, unless it may lie in a day that was not
	// selected.
	if damage != nil && !lost && !slices.ContainsFunc(wantDays, unselected) {
		g.recordLoss("a part of a file", damage)
	}
	return nil
}

// readVgroupFile verifies and returns the single part in a vgroup's own file.
func readVgroupFile(path location) (backup.PartSummary, error) {
	f, err := path.open()
	if err != nil {
		return backup.PartSummary{}, err
	}
	defer f.Close()
	from := bufio.NewReaderSize(f, 64<<10)
	p, err := backup.ReadPart(from, func(backup.Frame, backup.PartSummary) error { return nil })
	if err != nil {
		return p, fmt.Errorf("%s: %w", path, err)
	}
	if _, err := from.ReadByte(); !errors.Is(err, io.EOF) {
		return p, fmt.Errorf("%s: %w: unexpected data after the end frame", path, backup.ErrCorrupt)
	}
	return p, nil
}
