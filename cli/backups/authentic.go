package backups

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file authenticates the rows of a backup with the recovery key. The key opens the seal, which has the hash of the
// manifest (seal.go). The manifest has the hash of each vgroup's backup.Sums, which have the hash of each day.
//
// The hash of a day is known only at its end, and a day may not fit into memory. So a file is read twice. The first
// pass notes the hashes of the frames of authentic days. The second one visits only frames that still have those hashes.
//
// Invariant: with the key, no row reaches a visitor unless the seal covers it, or a note has said that the seal is too old.

var errSealRemoved = errors.New("the seal is missing from a backup that should have one, so it was altered")

// authenticate makes in skip whatever t.RecoveryKey does not authenticate. Without a key, it only prints a note.
func (t *Tool) authenticate(in *source) error {
	if t.RecoveryKey == "" {
		t.noteUnauthenticated(in)
		return nil
	}

	var streamSums map[id.Group][]byte
	if in.stream != nil {
		var err error
		if streamSums, err = in.pinStream(); err != nil {
			return fmt.Errorf("authenticate the backup: %w", err)
		}
	}
	if sum := in.selection.manifestSum; sum != nil && !in.hasManifest(sum) {
		return errors.New("the backup has changed since its seal was checked")
	}
	if !in.manifest.IsSealed() {
		return errors.New("the backup has no seal: it was taken without a recovery key, or its manifest is damaged or altered; " +
			"to accept rows that are not authenticated, omit --recovery-key" + in.olderAdvice())
	}
	state, err := t.unseal(in, t.RecoveryKey)
	if err != nil {
		return err
	}

	in.isUnsealed = true
	lacksSums := func(p backup.PartSummary) bool { return len(p.SumsHash) == 0 }
	if len(state.ManifestSum) == 0 || slices.ContainsFunc(in.manifest.Parts, lacksSums) {
		t.printf("Note: the rows are not authenticated, because the backup was taken before release 0.8.0.")
		return nil
	}
	in.checksRows = true
	t.printf("The recovery key authenticates the seal of %s. The files are checked against it as they are read.",
		state.Taken.Local().Format(time.DateTime))
	if in.stream != nil {
		in.skipChangedVgroups(streamSums)
	}
	return nil
}

func (t *Tool) noteUnauthenticated(in *source) {
	if in.lostSeal() {
		t.printf("Warning: %s: %v: find out who can write to it.", in.dir, errSealRemoved)
	}
	switch {
	case in.manifest.IsSealed() && in.selection.rebuilds:
		t.printf("Note: nothing is authenticated without the recovery key.")
	case in.manifest.IsSealed() || in.stream != nil: // the manifest of a stream is not known yet
		t.printf("Note: nothing is authenticated without --recovery-key.")
	default:
		t.printf("Note: nothing is authenticated, because the backup has no seal.")
	}
}

// lostSeal reports whether s has a manifest without a seal, although it must have been saved with one.
// Only a schedule seals every backup: another series may also have backups of single databases.
func (s *source) lostSeal() bool {
	if s.stream != nil || s.manifest.IsSealed() {
		return false
	}
	if _, err := readManifest(s.dir); err != nil {
		return false // that damage is reported
	}
	if s.dir.join(macName).exists() {
		return true
	}

	all, release := s.ownSeries()
	defer release()
	own := slices.IndexFunc(all, func(l location) bool { return l.String() == s.dir.String() })
	if own < 0 || !hostSeriesRE.MatchString(filepath.Base(all[own].parent().String())) {
		return false
	}
	return slices.ContainsFunc(all[:own], func(older location) bool {
		m, err := readManifest(older)
		return err == nil && m.IsSealed()
	})
}

// readListedSums reads the sums of a vgroup in the manifest, and fails unless they are the listed ones.
func (s *source) readListedSums(listed backup.PartSummary) (backup.Sums, error) {
	sums, _, err := readSums(s.dir, listed.Shard.Group)
	if err == nil && !bytes.Equal(sums.Hash(), listed.SumsHash) {
		err = fmt.Errorf("%s: %w", s.dir.join(sumsFileName(listed.Shard.Group)), errChanged)
	}
	return sums, err
}

// loadSums sets g.sums to the authentic sums of the vgroup. If their file is damaged, it computes them from the
// day files, so that one small file does not cost all rows. If a day is damaged as well, no day is authentic.
func (g *groupReader) loadSums(listed backup.PartSummary) {
	sums, damage := g.readListedSums(listed)
	g.sums = &sums
	if damage == nil {
		return
	}

	sums = backup.Sums{Group: listed.Shard.Group, Days: map[int64]backup.Hash{}}
	copy(sums.Vgroup[:], listed.Sum)
	names, _ := dayFiles(g.dir, sums.Group) // the comparison below reveals any failure
	for _, name := range names {
		_, _ = scanFile(g.dir.join(name), func(f backup.Frame, day backup.PartSummary, _ int64) error {
			if f.Kind == backup.KindEnd {
				sums.AddDay(day)
			}
			return nil
		})
	}

	if bytes.Equal(sums.Hash(), listed.SumsHash) {
		g.harmless = append(g.harmless, fmt.Sprintf("%v; no row is affected", damage))
		return
	}
	clear(sums.Days)
	g.recordLoss("the hashes that authenticate its days", damage)
}

// recordUnreadDays records the days of g.sums that a salvage has not found.
func (g *groupReader) recordUnreadDays() {
	var days []backup.Day
	for _, number := range slices.Sorted(maps.Keys(g.sums.Days)) {
		if day := (backup.Day{Number: number}); !g.finished[number] && g.selection.includesDay(day) {
			days = append(days, day)
		}
	}
	if len(days) > 0 {
		g.recordLoss("lost rows of "+dayRange(days, " to "), errors.New("their files are missing, damaged or changed"))
	}
}

// scanAuthentic is scanFile for the parts that sums lists. Any other part counts as damage. Nil sums list every part.
func scanAuthentic(path location, sums *backup.Sums, visit func(backup.Frame, backup.PartSummary, int64) error) (damage, visitErr error) {
	if sums == nil {
		return scanFile(path, visit)
	}

	var changed error
	pinned := map[int64][]backup.Hash{} // the frames of each authentic part, by its offset
	var frames []backup.Hash            // of the part that begins at start
	var start int64
	damage, _ = scanFile(path, func(f backup.Frame, p backup.PartSummary, offset int64) error {
		if offset != start {
			start, frames = offset, nil
		}
		frames = append(frames, f.Hash())
		if f.Kind == backup.KindEnd && sums.Has(p) {
			pinned[offset] = frames
		} else if f.Kind == backup.KindEnd {
			changed = fmt.Errorf("%s: %w", path, errChanged)
		}
		return nil
	})

	laterDamage, visitErr := scanFile(path, func(f backup.Frame, p backup.PartSummary, offset int64) error {
		want := pinned[offset]
		if len(want) == 0 {
			return nil
		}
		if want[0] != f.Hash() {
			delete(pinned, offset)
			changed = fmt.Errorf("%s: %w", path, errChanged)
			return nil
		}
		pinned[offset] = want[1:]
		return visit(f, p, offset)
	})
	return cmp.Or(changed, damage, laterDamage), visitErr
}

// A pinnedStream is the result of the first pass over a stream.
type pinnedStream struct {
	frames  []backup.Hash             // those that the second pass has yet to read
	days    map[id.Group][]backup.Day // of each vgroup
	skipped map[id.Group]bool         // the vgroups with a changed day
}

// pinStream is the first pass over a stream. It reads the manifest, and returns the hash of each vgroup's sums.
func (s *source) pinStream() (map[id.Group][]byte, error) {
	start, err := s.stream.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, errors.New("with the recovery key, it is read twice: save the stream to a file")
	}

	pinned := &pinnedStream{days: map[id.Group][]backup.Day{}, skipped: map[id.Group]bool{}}
	hashes := map[id.Group][]byte{}
	err = s.readStream(func(f backup.Frame, r *backup.Reader) error {
		pinned.frames = append(pinned.frames, f.Hash())
		if f.Kind == backup.KindEnd {
			g := r.Summary().Shard.Group
			hashes[g], pinned.days[g] = r.Sums().Hash(), r.Summary().Days
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("%w: without the recovery key, the rows before that damage can be restored", err)
	}
	s.pinned = pinned
	_, err = s.stream.Seek(start, io.SeekStart)
	return hashes, err
}

// skipChangedVgroups records the vgroups whose days are not those of the manifest. A stream lacks the sums that
// would tell which day was changed.
func (s *source) skipChangedVgroups(hashes map[id.Group][]byte) {
	for _, listed := range s.manifest.Parts {
		g := listed.Shard.Group
		if bytes.Equal(hashes[g], listed.SumsHash) {
			continue
		}
		s.pinned.skipped[g] = true
		if days := s.pinned.days[g]; len(days) > 0 && s.selection.includesVgroup(listed.Shard) {
			s.missing = append(s.missing, fmt.Sprintf("%s, vgroup %d: lost all %s of %s: %v",
				listed.Shard.Database, g, formatRows(listed.Rows), dayRange(days, " to "), errChanged))
		}
	}
}

// visit is the second pass over a stream, for one frame.
func (p *pinnedStream) visit(f backup.Frame, r *backup.Reader, visit visitor) error {
	if len(p.frames) == 0 || p.frames[0] != f.Hash() {
		return errChanged
	}
	p.frames = p.frames[1:]

	vgroup := r.Summary()
	if p.skipped[vgroup.Shard.Group] {
		if r.InDay() {
			return nil
		}
		vgroup.Rows = 0
	}
	return visit(f, vgroup)
}
