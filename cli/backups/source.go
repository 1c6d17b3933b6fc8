package backups

import (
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
	stream    *os.File // nil for a directory
	dir       location
	others    []location           // in the directory of a schedule, the newest backup of each host, except dir
	bases     []location           // day files that dir shares with these backups are skipped
	vgroups   []backup.PartSummary // the wanted vgroups of a directory; nil for a stream
	manifest  backup.Manifest      // of a stream, known only once it has been read
	missing   []string             // data found missing from the chosen databases so far

	skippedShared bool // a day file was skipped because of bases

	// Tool.authenticate sets these.
	isUnsealed  bool          // the recovery key has opened the seal
	checksRows  bool          // that seal also covers the rows
	pinned      *pinnedStream // nil for a directory
	sealWarning string        // see checkVgroupFiles
	harmless    []string      // damage that loses no data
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
	if err = t.chooseNewest(s); err == nil {
		err = s.readContents()
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// chooseNewest moves s.dir to the newest backup in it, if it is the directory of a schedule or of a series.
func (t *Tool) chooseNewest(s *source) error {
	all, err := series(s.dir)
	if err != nil {
		return err
	}
	hosts, err := hostSeries(s.dir)
	switch {
	case err != nil:
		return err
	case len(hosts) > 0: // preferred to a series from before the schedule
		s.dir = t.newestAmong(hosts)
	case len(all) > 0:
		s.dir = all[len(all)-1]
	default:
		return nil
	}
	for _, all := range hosts {
		if last := all[len(all)-1]; last != s.dir {
			s.others = append(s.others, last)
		}
	}
	t.printf("Using the newest backup, %s.", s.dir)
	return nil
}

// gapAdvice returns the remedy for the data that s lacks. The backups of one host share their unchanged
// files, and thus their damage.
func (s *source) gapAdvice() string {
	advice := "To fill the gaps, restore another backup with --merge."
	flags := "--merge"
	if s.isUnsealed {
		flags = "--recovery-key FILE --merge"
		advice = "To fill the gaps, restore another backup with --merge and --recovery-key. " +
			"Without the key, this backup may yield more rows, but they may be forged."
	}
	for _, other := range s.others {
		if other.parent() != s.dir.parent() {
			advice += fmt.Sprintf("\nAnother host has its own copy: tnode restore %s %s", flags, other)
		}
	}
	return advice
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
	s.vgroups = slices.DeleteFunc(slices.Clone(manifest.Parts), func(vgroup backup.PartSummary) bool {
		return !s.selection.includesVgroup(vgroup.Shard)
	})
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
	b, err := readFile(dir.join(manifestName))
	if errors.Is(err, fs.ErrNotExist) {
		if files, err := dir.readDir(); err == nil && len(files) == 0 {
			return backup.Manifest{}, fmt.Errorf("%s is empty: if it is a share, mount it", dir)
		}
		return backup.Manifest{}, fmt.Errorf("%w: %s lacks the file %q: "+
			"it is not a backup, the file was lost, or tnode backup was interrupted. "+
			"Running tnode backup on this directory would replace its contents with current data", backup.ErrTruncated, dir, manifestName)
	}
	if err != nil {
		return backup.Manifest{}, fmt.Errorf("open backup: %w", err)
	}
	manifest, err := backup.DecodeManifest(b)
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
	err := s.readStream(func(f backup.Frame, r *backup.Reader) error {
		if s.pinned != nil {
			return s.pinned.visit(f, r, visit)
		}
		return visit(f, r.Summary())
	})
	if err == nil && s.pinned != nil && len(s.pinned.frames) > 0 {
		return errChanged
	}
	return err
}

// readStream visits all frames but the manifest, which it stores in s.
func (s *source) readStream(visit func(backup.Frame, *backup.Reader) error) error {
	for r, ended := backup.NewReader(s.stream), false; ; {
		f, err := r.Next()
		switch {
		case errors.Is(err, io.EOF) && ended:
			return nil
		case errors.Is(err, io.EOF):
			return fmt.Errorf("%w: the manifest is missing", backup.ErrTruncated)
		case err != nil:
			return err
		case f.Kind == backup.KindManifest && s.pinned != nil: // s has the authenticated one
			ended = true
		case f.Kind == backup.KindManifest:
			s.manifest, err = f.Manifest()
			s.missing, ended = missingLines(s.manifest.Missing, s.selection), true
		default:
			err = visit(f, r)
		}
		if err != nil {
			return err
		}
	}
}
