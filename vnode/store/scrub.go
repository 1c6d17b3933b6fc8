package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// This file implements the scrub, which verifies every checksum on disk to find damage before a
// query does. It runs in the caller's goroutine and reads without the store's lock. It only marks
// damaged row files, and repair.go restores them. A region is a byte range with its own checksum.

// errFileReplaced aborts the scrub of a replaced file, so that its disk space can be freed.
var errFileReplaced = errors.New("the file was replaced")

// Scrub reads the store's data on disk, bypassing the page cache, and marks damage for repair. It
// reads the row files whose number is at least from, in ascending order, and then the records.
//
// It calls pause with the size of each chunk, and with the value of from that would resume at the
// chunk's file. It stops if pause returns an error. Scrub does not prevent the removal of files and
// has one file open at a time.
func (s *Store) Scrub(from uint64, pause func(file uint64, bytes int) error) error {
	s.Lock()
	files := slices.Clone(s.files)
	s.Unlock()
	files = slices.DeleteFunc(files, func(f *file) bool { return f.number < from })
	slices.SortFunc(files, func(a, b *file) int { return cmp.Compare(a.number, b.number) })
	var pauseErr, firstErr error
	step := func(bytes int) error {
		pauseErr = pause(from, bytes)
		return pauseErr
	}
	for _, f := range files {
		from = f.number
		firstErr = cmp.Or(firstErr, s.scrubFile(f, step))
		if pauseErr != nil {
			return pauseErr
		}
		from++
	}
	verify := func(path string) error {
		if err := verifyUncached(path, step); err != nil {
			return err
		}
		return s.repairMirror(path)
	}
	return cmp.Or(s.checkManifest(verify), firstErr)
}

// CheckFiles compares the directory with the manifest, and marks missing or truncated files for repair.
// Only the first call reads files, to update their mirrors, so it can run every few seconds.
func (s *Store) CheckFiles() error {
	if err := checkfile.MakeDir(s.cfg.Dir); err != nil {
		return err
	}
	s.Lock()
	v := s.View([]Series{}, AllTime) // keeps compaction from removing the files
	s.Unlock()
	defer v.Close()
	for _, f := range v.files {
		if err := checkSize(f.path, f.size); provesDamage(err) {
			f.mark(fmt.Errorf("%w: %w", ErrDamaged, err))
		}
	}
	if !s.mirrorsChecked.Swap(true) {
		return s.checkManifest(s.repairMirror)
	}
	return s.checkManifest(func(path string) error { return checkSize(path, 1) })
}

// checkSize returns an error unless the file exists and has at least minBytes.
func checkSize(path string, minBytes int64) error {
	info, err := os.Stat(path)
	if err == nil && info.Size() < minBytes {
		return fmt.Errorf("%s is truncated: %w", path, io.EOF)
	}
	return err
}

// probeReader returns a reader of f that does not record damage in f.
func (s *Store) probeReader(f *file) *Reader {
	return newReader(nil, []*file{newFile(s.cfg.Dir, f.fileInfo)})
}

// scrubFile verifies f on disk. It reads through a private copy of the file's state, and passes on
// to f only the fact that it is damaged, not which regions failed. The page cache may still hold those
// regions intact, and compaction can then rewrite the file without help from another replica.
func (s *Store) scrubFile(f *file, pause func(bytes int) error) error {
	r := s.probeReader(f)
	defer r.Close()
	r.uncached = true
	probe := &r.files[0]
	forwardDamage := func() {
		if probe.damaged.Swap(false) {
			f.mark(probe.found.first)
		}
	}
	defer forwardDamage()
	err := probe.verify(func(bytes int) error {
		forwardDamage()
		if f.refs.Load() == 0 {
			return errFileReplaced
		}
		return pause(bytes)
	})
	if probe.found.first != nil && err == nil && len(s.lossOf(f).ranges) > 0 {
		f.examined.Store(false) // the file is awaiting repair and may have lost more regions
	}
	if errors.Is(err, errFileReplaced) {
		return nil
	}
	return err
}

// verify checks the file's magic, its list of index pages, and then each page with its blocks. It
// records a damaged region in c.file, and continues with the regions that it can still locate. Damage
// is not returned as an error. pause receives the bytes covered since its last call.
func (c *fileCursor) verify(pause func(bytes int) error) error {
	magic := region{size: len(fileMagic), sum: checksum([]byte(fileMagic))}
	_, err := c.read(magic, nil)
	if err = cmp.Or(unlessDamage(err), c.seek(0)); err != nil {
		return unlessDamage(err)
	}
	var done int64
	pauseAt := func(offset int64) error {
		n := offset - done
		done = offset
		return pause(int(n))
	}
	for ; c.pageIndex < len(c.pageList) && err == nil; c.pageIndex++ {
		if err = c.loadPage(); err == nil {
			err = c.verifyBlocks(pauseAt)
		} else if err = unlessDamage(err); err == nil {
			err = pauseAt(c.pageList[c.pageIndex].offset)
		}
	}
	if err != nil {
		return err
	}
	return pauseAt(c.size)
}

// verifyBlocks verifies the blocks of the current page in large reads. It calls pauseAt with the
// offset of each read.
func (c *fileCursor) verifyBlocks(pauseAt func(offset int64) error) (err error) {
	var memory []byte
	var bufferedEnd int64
	for i := range c.blocks {
		p := c.blocks[i].region()
		if p.offset+int64(p.size) > bufferedEnd {
			if err := pauseAt(p.offset); err != nil {
				return err
			}
			bufferedEnd = min(p.offset+int64(max(p.size, fileio.ReadChunkBytes)), c.pageList[c.pageIndex].offset)
			c.fetch(p.offset, int(bufferedEnd-p.offset))
		}
		read := c.read
		if c.damaged.Load() { // otherwise the sections that it shares have just been verified
			read = c.readBlock
		}
		if memory, err = read(p, memory); unlessDamage(err) != nil {
			return err
		}
	}
	return nil
}

// unlessDamage returns nil for damage, which the cursor has already recorded, and otherwise err.
func unlessDamage(err error) error {
	if errors.Is(err, ErrDamaged) {
		return nil
	}
	return err
}

// verifyUncached verifies the manifest or a file of records.
func verifyUncached(path string, pause func(bytes int) error) error {
	content, err := fileio.ReadUncached(path, pause)
	if err != nil {
		return err
	}
	return verifyFile(path, content)
}

// checkManifest applies check to the manifest, which lists the store's files, and the files of key-value
// records. Their contents are also in memory, so it repairs damage by scheduling a flush that
// replaces them all.
func (s *Store) checkManifest(check func(path string) error) error {
	s.Lock()
	files := s.saved.recordFiles
	s.Unlock()
	if files.base == 0 { // there are no files before the first flush
		return nil
	}

	path := filepath.Join(s.cfg.Dir, manifestName)
	err := check(path)
	for rest := files.numbers(); err == nil && len(rest) > 0; rest = rest[1:] {
		path = numberedPath(s.cfg.Dir, rest[0], recordsSuffix)
		err = check(path)
	}
	if !provesDamage(err) {
		return err
	}

	s.Lock()
	current := s.saved.recordFiles.base == files.base // otherwise all these files have been rewritten
	if current {
		s.damagedBase = files.base
		s.flushSoonLocked()
	}
	s.Unlock()
	if current {
		s.cfg.Disk.repaired.Add(1)
		s.cfg.Log.Warn("rewriting damaged file from memory", "path", path, "err", err)
	}
	return nil
}
