package store

import (
	"cmp"
	"errors"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// errGone ends the scrub of a file that the store has let go of. Its room is wanted.
var errGone = errors.New("the file was replaced")

// Scrub reads every byte that the store has on the disk, past the page cache, and has what is
// wrong repaired. After each piece rest is called with its bytes; its error ends the scrub.
// It keeps no file from being removed, and has one open at a time.
func (s *Store) Scrub(rest func(bytes int) error) error {
	s.Lock()
	files := s.files
	s.Unlock()
	var ended, failed error
	step := func(bytes int) error {
		ended = rest(bytes)
		return ended
	}
	for _, f := range files {
		if failed = cmp.Or(failed, s.scrubFile(f, step)); ended != nil {
			return ended
		}
	}
	return cmp.Or(s.scrubSaved(rest), failed)
}

// probe is a reader of one file that knows nothing of it, and keeps what it finds to itself.
func (s *Store) probe(f *file) *Reader {
	return newReader(nil, []*file{newFile(s.cfg.Dir, f.fileInfo)})
}

// scrubFile marks a bad file, but none of its parts: memory may still have what the disk has lost.
func (s *Store) scrubFile(f *file, rest func(bytes int) error) error {
	r := s.probe(f)
	defer r.Close()
	r.uncached = true
	c := &r.files[0]
	report := func() {
		if c.damaged.Swap(false) {
			f.mark(c.found.first)
		}
	}
	defer report()
	err := c.verify(func(bytes int) error {
		if report(); f.users.Load() == 0 {
			return errGone
		}
		return rest(bytes)
	})
	if c.found.first != nil && err == nil && len(s.lossOf(f).gaps) > 0 {
		f.examined.Store(false) // it has waited for its repair, and may have lost more
	}
	if errors.Is(err, errGone) {
		return nil
	}
	return err
}

// verify reads a file from end to end. A lost part is marked and is no error.
func (c *fileCursor) verify(rest func(bytes int) error) error {
	magic := part{size: len(fileMagic), sum: checksum([]byte(fileMagic))}
	_, err := c.read(magic, nil)
	if err = cmp.Or(unlessDamage(err), c.seek(0)); err != nil {
		return unlessDamage(err)
	}
	var done int64
	upTo := func(offset int64) error {
		n := offset - done
		done = offset
		return rest(int(n))
	}
	for ; c.page < len(c.list) && err == nil; c.page++ {
		if err = c.load(); err == nil {
			err = c.verifyBlocks(upTo)
		} else if err = unlessDamage(err); err == nil {
			err = upTo(c.list[c.page].offset)
		}
	}
	if err != nil {
		return err
	}
	return upTo(c.size)
}

// verifyBlocks reads those of the page at hand, many at once, and says where each read begins.
func (c *fileCursor) verifyBlocks(upTo func(offset int64) error) (err error) {
	var memory []byte
	var fetched int64
	for i := range c.blocks {
		p := c.blocks[i].part()
		if p.offset+int64(p.size) > fetched {
			if err := upTo(p.offset); err != nil {
				return err
			}
			fetched = min(p.offset+int64(max(p.size, scrubPiece)), c.list[c.page].offset)
			c.fetch(p.offset, int(fetched-p.offset))
		}
		if memory, err = c.read(p, memory); unlessDamage(err) != nil {
			return err
		}
	}
	return nil
}

// scrubPiece is how much is read at once: what a sync of the log may find in front of it.
const scrubPiece = 256 << 10

func unlessDamage(err error) error {
	if errors.Is(err, ErrDamaged) {
		return nil
	}
	return err
}

// scrubSaved checks manifest and records. Memory has both, so a flush repairs them.
func (s *Store) scrubSaved(rest func(bytes int) error) error {
	s.Lock()
	saved := s.saved
	s.Unlock()
	if saved.number == 0 {
		return nil
	}
	path := filepath.Join(s.cfg.Dir, manifestName)
	content, err := readUncached(path, rest)
	if err == nil {
		_, err = checkfile.Decode(manifestMagic, content)
	}
	if err == nil {
		path = numbered(s.cfg.Dir, saved.number, recordsSuffix)
		content, err = readUncached(path, rest)
	}
	for table := []byte{0}; err == nil && len(table) > 0; { // an empty one is the end
		table, content, err = checkfile.Cut(recordsMagic, content)
	}
	if !provesDamage(err) {
		return err
	}
	s.Lock()
	current := s.saved == saved // or both files are new
	if current {
		s.flushSoonLocked()
	}
	s.Unlock()
	if current {
		s.cfg.Disk.repaired.Add(1)
		s.cfg.Log.Warn("damaged file is written again from memory", "path", path, "err", err)
	}
	return nil
}
