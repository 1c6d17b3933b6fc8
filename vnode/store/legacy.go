package store

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// What package legacy needs to take over the store of an older program.

// UnknownStamp is the Stamp of a block of which only the rows know theirs.
const UnknownStamp = math.MaxInt64

// Legacy is a view of blocks that lie outside the store. The store may have some of them, too.
type Legacy interface {
	// Blocks and Latest are Next and Latest of a Reader.
	Blocks(of Series, span Span) (next func() (*Block, error))
	Latest(of Series, span Span) (first int64, ok bool, err error)
	Close()
}

// HasLegacy reports whether a Dump of the view would lack blocks.
func (v *View) HasLegacy() bool { return v.legacy != nil }

// legacyCursor is a Reader's place in a Legacy.
type legacyCursor struct {
	Legacy                        // nil: there is none
	next   func() (*Block, error) // nil: the series was not begun
	ahead  *Block
}

// earlier is the next block of the Legacy if that comes before b, else b.
func (c *legacyCursor) earlier(b *Block, of Series, span Span) (_ *Block, err error) {
	if c.next == nil {
		c.next, c.ahead = c.Blocks(of, span), nil
	}
	if c.ahead == nil {
		c.ahead, err = c.next()
	}
	if c.ahead != nil && (b == nil || c.ahead.First < b.First) {
		b = c.ahead
	}
	return b, err
}

func (c *legacyCursor) latest(of Series, span Span) (first int64, ok bool, err error) {
	if c.Legacy == nil {
		return math.MinInt64, false, nil
	}
	return c.Latest(of, span)
}

var errBatchFull = errors.New("enough for one step")

// Adopt writes blocks to files, without their garbage, in the turn and at the pace of a merge. offer
// calls add until that fails, and returns the error: that block was not taken. A nil block is only a
// moment to rest. The records must have been committed.
func (s *Store) Adopt(ctx context.Context, offer func(add func(*Block) error) error) error {
	d := s.cfg.Disk
	if s.lastSaved().number == 0 { // without records all blocks are garbage
		if err := s.Flush(ctx); err != nil || s.lastSaved().number == 0 {
			return errors.Join(errors.New("the records are not flushed"), err)
		}
	}
	select {
	case d.merging <- struct{}{}:
		defer func() { <-d.merging }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	p, batch := newPacer(ctx, d.tight.Load), head{}
	room := max(1, min(d.flushBytes(), d.free())/2)
	err := offer(func(b *Block) error {
		if room <= 0 {
			return errBatchFull
		}
		if b != nil {
			if batch[b.Series] == nil {
				batch[b.Series] = &recent{}
			}
			room -= int64(b.Size) + 2*entryBytes + batch[b.Series].add(b)
		}
		return p.step()
	})
	if err != nil && !errors.Is(err, errBatchFull) {
		return err
	}
	s.survey.idle = nil
	return s.adopt(batch, p)
}

func (s *Store) lastSaved() *generation {
	s.Lock()
	defer s.Unlock()
	return s.saved
}

func (s *Store) adopt(batch head, p *pacer) error {
	saved := s.lastSaved()
	packed, err := s.beginPacking([]head{batch}, saved.records)
	if err == nil {
		err = packed.reach(math.MaxInt, p)
	}
	if err != nil || len(packed.blocks) == 0 {
		return err
	}
	_, width := packed.catalog.Kept()
	runs, need := intoWindows(packed.blocks, width), int64(overhead)
	for _, r := range runs {
		need += r.bytes
	}
	release, err := s.cfg.Disk.reserve(need, 0)
	if err != nil {
		return err
	}
	defer release()
	w := s.newWriter(fileInfo{swept: saved.index})
	for _, r := range runs {
		if err := r.write(w, p); err != nil {
			return errors.Join(err, w.discard())
		}
	}
	return s.replace(nil, w, nil)
}

// Reset empties the store in a directory, which nobody has open. Its files go after the next Open.
func Reset(dir string) error {
	if err := os.Remove(filepath.Join(dir, manifestName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return checkfile.SyncDir(dir)
}

// WriteFile makes a new file durable, except for its name, without a long sync.
func WriteFile(path string, content []byte) error {
	out, err := create(path)
	if err != nil {
		return err
	}
	if err := out.finish(content); err != nil {
		return errors.Join(err, out.discard())
	}
	return nil
}

// Pace returns what work in the background calls between its steps.
func (d *Disk) Pace(ctx context.Context) (step func() error) { return newPacer(ctx, d.tight.Load).step }
