package backups

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file implements tnode backup. It downloads one vgroup at a time and writes the manifest
// last, so a backup without a manifest is unfinished. Rows are stored by day. The request for a
// vgroup lists the digests of the days that are already on disk, and the host omits those days.
// This one mechanism serves both resumed and incremental backups. dayfile.go describes the files.
//
// A backup.Shard names one vgroup to download, and a backup.Part summarizes what was saved of it.
// The manifest lists these summaries and the vgroups that were skipped.

// Save writes a backup of databases to dir. An empty list means all databases. If base is not
// empty, it names an earlier backup, whose unchanged days the new one shares.
//
// If some vgroups cannot be read, Save finishes a restorable backup of the others and
// returns an error that lists the missing ones.
func (t *Tool) Save(ctx context.Context, databases []string, dir, base string) error {
	if base == "" {
		return t.save(ctx, databases, dir, nil)
	}
	if !exists(filepath.Join(base, manifestName)) {
		return fmt.Errorf("%s does not contain a finished backup: pass one to --base, or omit the flag", base)
	}
	return t.save(ctx, databases, dir, []string{base})
}

// save is Save with any number of bases, oldest first.
func (t *Tool) save(ctx context.Context, databases []string, dir string, bases []string) error {
	shards, err := t.fetchPlan(ctx, databases)
	if err != nil {
		return err
	}
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := checkUnused(dir); err != nil {
		return err
	}
	manifest, err := t.saveEach(shards, func(s backup.Shard) (_ backup.PartSummary, skippable bool, _ error) {
		p, err := t.saveGroup(ctx, s, dir, bases)
		return p, isServerError(err) || errors.Is(err, errTruncated), err
	})
	if err != nil {
		return fmt.Errorf("%w; run the same command again to resume", err)
	}
	if err := prune(dir, manifest.Parts); err != nil {
		return err
	}
	if err := t.writeFile(dir, manifestName, func(to io.Writer) error { return writeManifest(to, manifest) }); err != nil {
		return err
	}
	return t.reportSaved(ctx, manifest)
}

// Stream writes a backup to a stream. Like Save, it skips vgroups that the cluster cannot
// serve. It cannot skip one that breaks off halfway, and it cannot be resumed.
func (t *Tool) Stream(ctx context.Context, databases []string, file *os.File) error {
	shards, err := t.fetchPlan(ctx, databases)
	if err != nil {
		return err
	}
	to := t.protectDataDisk(file)
	manifest, err := t.saveEach(shards, func(s backup.Shard) (_ backup.PartSummary, skippable bool, _ error) {
		p, err := t.fetch(ctx, s, dayIndex{}, func(_ string, write func(io.Writer) error) error { return write(to) })
		return p, isServerError(err), err
	})
	if err != nil {
		return err
	}
	if err := writeManifest(to, manifest); err != nil {
		return err
	}
	return t.reportSaved(ctx, manifest)
}

// isServerError reports whether a host has answered a request with an error.
func isServerError(err error) bool {
	return errors.As(err, new(*client.Error))
}

// saveEach calls save for each vgroup. A vgroup whose error is skippable is recorded as
// missing. saveEach fails on any other error, and if no vgroup was saved.
func (t *Tool) saveEach(shards []backup.Shard, save func(backup.Shard) (p backup.PartSummary, skippable bool, err error)) (backup.Manifest, error) {
	manifest := backup.Manifest{Users: t.users}
	for _, s := range shards {
		switch p, skippable, err := save(s); {
		case err == nil:
			manifest.Parts = append(manifest.Parts, p)
		case skippable:
			t.noRetry = true
			manifest.Missing = append(manifest.Missing, backup.MissingVgroup{Database: s.Database, Group: s.Group, Reason: err.Error()})
			t.printf("%s, vgroup %d: cannot be read, skipped", s.Database, s.Group)
		default:
			return manifest, fmt.Errorf("%s, vgroup %d: %w", s.Database, s.Group, err)
		}
	}
	if len(manifest.Parts) == 0 {
		return manifest, fmt.Errorf("no vgroup could be read: %s", manifest.Missing[0])
	}
	return manifest, nil
}

// recordBackup records in the cluster which databases were saved completely.
func (t *Tool) recordBackup(ctx context.Context, manifest backup.Manifest) error {
	var names []string
	for _, p := range manifest.Parts {
		if !slices.ContainsFunc(manifest.Missing, func(g backup.MissingVgroup) bool { return g.Database == p.Shard.Database }) {
			names = append(names, p.Shard.Database)
		}
	}
	if len(names) == 0 {
		return nil
	}
	resp, err := t.client.PostOnce(ctx, "/api/v1/backup/done", []byte(strings.Join(slices.Compact(names), "\n")))
	if err != nil {
		return err
	}
	return resp.Close()
}

// reportSaved reports the result of a backup, to the cluster and to the user.
func (t *Tool) reportSaved(ctx context.Context, manifest backup.Manifest) error {
	if err := t.recordBackup(ctx, manifest); err != nil {
		t.printf("The backup is saved, but the cluster has not recorded its time: %v", err)
	}
	return t.report(manifest.Parts, missingLines(manifest.Missing, Selection{}), "Everything else was saved and can be restored. Check tnode status, then take another backup.")
}

// report prints the totals of a backup, and returns an error if data is missing.
func (t *Tool) report(parts []backup.PartSummary, missing []string, remedy string) error {
	tables, rows := sum(parts)
	state := "is complete:"
	if len(missing) > 0 {
		state = "is damaged or incomplete, and has"
	}
	t.printf("The backup %s %s.", state, rowsOfTables(rows, tables))
	return incompleteError(missing, remedy)
}

// writeManifest writes the manifest of a backup, with the current time.
func writeManifest(to io.Writer, manifest backup.Manifest) error {
	manifest.Taken = time.Now().UTC().Truncate(time.Second)
	b, err := manifest.Append(nil)
	if err != nil {
		return err
	}
	if _, err := to.Write(b); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}

// fetchPlan returns the vgroups to back up. It also stores the host's data disk and the users in t.
func (t *Tool) fetchPlan(ctx context.Context, databases []string) ([]backup.Shard, error) {
	resp, err := t.client.Get(ctx, "/api/v1/backup?"+url.Values{"database": databases}.Encode())
	if err != nil {
		return nil, err
	}
	defer resp.Close()
	var list backup.Plan
	if err := json.NewDecoder(resp).Decode(&list); err != nil {
		return nil, fmt.Errorf("read the backup plan: %w", err)
	}
	if len(list.Shards) == 0 {
		return nil, errors.New("there is no database to back up")
	}
	t.disk, t.users = list.Disk, list.Users
	return list.Shards, nil
}

// maxVgroupAttempts is the maximum number of requests for a vgroup whose connection keeps breaking.
const maxVgroupAttempts = 10

// saveGroup saves the current state of a vgroup in dir. It downloads only the days that are in
// neither dir nor the base.
func (t *Tool) saveGroup(ctx context.Context, s backup.Shard, dir string, bases []string) (backup.PartSummary, error) {
	if err := t.linkFromBase(ctx, dir, bases, s.Group); err != nil {
		return backup.PartSummary{}, err
	}
	for try := 1; ; try++ {
		existing, err := t.intactDays(ctx, dir, s.Group)
		if err != nil {
			return backup.PartSummary{}, err
		}
		p, err := t.fetch(ctx, s, existing, func(name string, write func(io.Writer) error) error { return t.writeFile(dir, name, write) })
		if ctx.Err() != nil {
			return p, context.Cause(ctx)
		}
		if try == maxVgroupAttempts || !errors.Is(err, errTruncated) {
			return p, err
		}
		t.printf("%s, vgroup %d: %v; retrying", s.Database, s.Group, err)
	}
}

// An incremental backup starts from the day files of its base, in the same way that a resumed
// backup starts from its own.
//
// Invariant: a file with its final name is replaced or removed, but never modified, because another
// backup may share it.

// linkFromBase links or copies the days of a vgroup into dir, from the newest of the bases that
// has the vgroup. It does not check the files; intactDays does.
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

// storedDay is the part of one day and its location on disk.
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

// readVgroupFile verifies and returns the single part in a vgroup's own file.
func readVgroupFile(name string) (backup.PartSummary, error) {
	f, err := os.Open(name)
	if err != nil {
		return backup.PartSummary{}, err
	}
	defer f.Close()
	from := bufio.NewReaderSize(f, 64<<10)
	p, err := backup.ReadPart(from, func(backup.Frame, backup.PartSummary) error { return nil })
	if err != nil {
		return p, fmt.Errorf("%s: %w", name, err)
	}
	if _, err := from.ReadByte(); !errors.Is(err, io.EOF) {
		return p, fmt.Errorf("%s: %w: unexpected data after the end frame", name, backup.ErrCorrupt)
	}
	return p, nil
}

// errTruncated reports that a download ended early.
var errTruncated = errors.New("connection lost (if the host is running, see its log for the cause)")

// storeFunc writes one file of a backup. name is the name that the file has in a backup directory.
type storeFunc func(name string, write func(io.Writer) error) error

// fetch downloads and verifies a vgroup. The host omits the days that are listed in existing.
func (t *Tool) fetch(ctx context.Context, s backup.Shard, existing dayIndex, put storeFunc) (backup.PartSummary, error) {
	known := backup.DigestSet{}
	for d := range existing.days {
		if len(known) < backup.MaxDigests {
			known[d.Digest] = true
		}
	}
	post := t.client.Post
	if t.noRetry {
		post = t.client.PostOnce
	}
	resp, err := post(ctx, fmt.Sprintf("/api/v1/backup/%d", s.Group), known.Append(nil))
	if err != nil {
		return backup.PartSummary{}, err
	}
	defer resp.Close()
	d := &download{from: bufio.NewReaderSize(resp, 64<<10), existing: existing, known: known, progress: t.progress}
	err = put(vgroupFileName(s.Group), func(to io.Writer) (err error) {
		d.group, err = copyPart(to, d.from, t.progress)
		return err
	})
	if err != nil {
		return d.group, err
	}
	for _, days := range splitDays(d.group.Days, maxFileDays) {
		if err := d.storeFile(dayFileName(s.Group, days), days, put); err != nil {
			return d.group, err
		}
	}
	if d.unchanged > 0 {
		t.printf("%s (%s unchanged)", partSummary(d.group), formatRows(d.unchanged))
	} else {
		t.printf("%s", partSummary(d.group))
	}
	return d.group, nil
}

// download is the state of one call of fetch.
type download struct {
	from     io.Reader // the host's answer
	existing dayIndex
	known    backup.DigestSet // the days that the answer leaves out
	progress func(backup.PartSummary)

	group     backup.PartSummary // with the totals of the days so far
	unchanged uint64             // rows that were not sent
}

// storeFile stores a day file, unless it already exists with exactly these days.
func (d *download) storeFile(name string, days []backup.Day, put storeFunc) error {
	sent := func(day backup.Day) bool { return !d.known[day.Digest] }
	if slices.Equal(d.existing.files[name], days) && !slices.ContainsFunc(days, sent) {
		for _, day := range days {
			d.group, d.unchanged = d.group.AddDay(d.existing.days[day].PartSummary), d.unchanged+day.Rows
		}
		return nil
	}
	return put(name, func(to io.Writer) error {
		for _, day := range days {
			if err := d.writeDay(to, day); err != nil {
				return err
			}
		}
		return nil
	})
}

// writeDay writes the part of a day, from the host's answer or from the file that has it.
func (d *download) writeDay(to io.Writer, day backup.Day) (err error) {
	old := d.existing.days[day]
	p := old.PartSummary
	if d.known[day.Digest] && old.Day == day {
		d.unchanged += day.Rows
		err = copyRange(to, old.path, old.offset, int64(old.Bytes))
	} else {
		p, err = copyPart(to, d.from, func(p backup.PartSummary) { d.progress(d.group.AddDay(p)) })
	}
	if err == nil && p.Day != day {
		err = fmt.Errorf("%w: the rows of %s do not match the host's list of days", backup.ErrCorrupt, day)
	}
	d.group = d.group.AddDay(p)
	return err
}

// copyPart copies and checks the next part of a host's answer.
func copyPart(to io.Writer, from io.Reader, progress func(backup.PartSummary)) (backup.PartSummary, error) {
	out := &errWriter{to: to}
	p, err := backup.ReadPart(io.TeeReader(from, out), func(_ backup.Frame, p backup.PartSummary) error {
		progress(p)
		return nil
	})
	switch {
	case out.err != nil:
		return p, fmt.Errorf("write backup: %w", out.err)
	case err != nil:
		return p, fmt.Errorf("%w: %w", errTruncated, err)
	}
	return p, nil
}

// errWriter is a writer that keeps its first error, to distinguish write errors from read errors.
type errWriter struct {
	to  io.Writer
	err error
}

// Write implements io.Writer.
func (w *errWriter) Write(b []byte) (n int, err error) {
	if w.err == nil {
		n, w.err = w.to.Write(b)
	}
	return n, w.err
}
