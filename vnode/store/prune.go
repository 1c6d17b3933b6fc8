package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// pruneBatch is the most blocks in one call of a DeletedFunc.
const pruneBatch = 4096

// A DeletedFunc reports for each range whether all its values, up to its HLC timestamp, are
// permanently deleted. The result has the length of ranges.
type DeletedFunc func(ranges []DamagedRange) ([]bool, error)

// Prune rewrites the files without the blocks that deleted selects. Unlike compaction, it does not
// need the deletions to be in the store's own records. It skips damaged files, and those whose
// remaining blocks do not fit on the disk. It may run concurrently with Run.
func (s *Store) Prune(ctx context.Context, deleted DeletedFunc) error {
	s.Lock()
	files := s.files
	s.Unlock()
	for _, f := range files {
		select {
		case s.cfg.Disk.compactionToken <- struct{}{}:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		err := s.pruneFile(f, deleted, fileio.NewThrottle(ctx, s.cfg.Disk.Lull, always))
		err = errors.Join(err, s.removeObsolete(ctx)) // the next file may need the disk space
		<-s.cfg.Disk.compactionToken
		if err != nil && !IsShortage(err) {
			return fmt.Errorf("prune %s: %w", f.path, err)
		}
	}
	return nil
}

// pruneFile prunes one file. The caller holds the compaction token.
func (s *Store) pruneFile(f *file, deleted DeletedFunc, t *fileio.Throttle) error {
	s.Lock()
	current := slices.Contains(s.files, f)
	s.Unlock()
	if !current || f.damaged.Load() {
		return nil
	}

	r := newReader(nil, []*file{f})
	defer r.Close()
	omit, garbage, err := findDeleted(r, deleted)
	if err != nil || !worthRewriting(f.size, garbage, true) {
		return err
	}
	if !slices.Contains(omit, false) {
		return s.replace([]*file{f}, &writer{}, nil)
	}

	release, err := s.cfg.Disk.reserve(f.size-garbage+overhead, 0)
	if err != nil {
		return err
	}
	defer release()

	w := s.newWriter(fileInfo{window: f.window, firstNumber: f.firstNumber, asOf: f.asOf})
	w.limit = math.MaxInt64
	var memory []byte
	err = r.files[0].eachBlock(0, func(n int, b *Block) error {
		if omit[n] {
			return nil
		}
		if err := r.Load(b, &memory); err != nil {
			return err
		}
		return cmp.Or(w.add(b), t.Step())
	})
	if err == nil {
		err = w.finishFile()
	}
	if err != nil {
		return errors.Join(err, w.discard())
	}

	return s.replace([]*file{f}, w, nil)
}

// findDeleted returns the result of deleted for each block of r's only file, and the bytes of the
// deleted blocks.
func findDeleted(r *Reader, deleted DeletedFunc) (omit []bool, bytes int64, err error) {
	var batch []DamagedRange
	var sizes [pruneBatch]int
	ask := func() error {
		answers, err := deleted(batch)
		for i, isDeleted := range answers {
			if isDeleted {
				bytes += int64(sizes[i])
			}
		}
		omit = append(omit, answers...)
		batch = batch[:0]
		return err
	}
	err = r.files[0].eachBlock(0, func(_ int, b *Block) error {
		sizes[len(batch)] = b.Size
		batch = append(batch, DamagedRange{b.Series, Span{b.First, b.Last + 1}, b.HLCTime})
		if len(batch) < pruneBatch {
			return nil
		}
		return ask()
	})
	if err == nil && len(batch) > 0 {
		err = ask()
	}
	return omit, bytes, err
}
