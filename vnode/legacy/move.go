package legacy

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Blocks are moved in the order of the keys that have their values. So one table after the other is
// of no more use, and a move needs little room however large the store is.
//
//	files and manifest of the new store ──▶ progress ──▶ tables are removed
//
// A death after the first step leaves blocks twice. Rows have versions: nobody sees it.

const progressName = "takeover"

var progressMagic = checkfile.Magic{'T', 'A', 'R', 'T', 'A', 'K', 'E', '1'}

type progress struct {
	next  []byte   // blocks whose values lie below this key were moved; nil: none
	spent []uint64 // the tables that end below it
}

func (p progress) done() bool { return len(p.next) > 0 && p.next[0] == keyEnd }

func (p progress) append(dst []byte) []byte {
	dst = append(binary.AppendUvarint(dst, uint64(len(p.next))), p.next...)
	for _, number := range p.spent {
		dst = binary.AppendUvarint(dst, number)
	}
	return dst
}

func parseProgress(src []byte) (progress, error) {
	r := unpack.From(src)
	p := progress{next: r.Bytes(r.Uvarint())}
	for len(r.Rest()) > 0 && r.Err() == nil {
		p.spent = append(p.spent, r.Uvarint())
	}
	return p, r.Err()
}

func readProgress(dir string) (progress, error) {
	content, err := checkfile.Read(filepath.Join(dir, progressName), progressMagic)
	if errors.Is(err, fs.ErrNotExist) {
		return progress{}, nil
	}
	if err = errors.Join(err, checkfile.SyncDir(dir)); err != nil { // who wrote it may have died before
		return progress{}, err
	}
	return parseProgress(content)
}

// Left is about how many bytes are still to be moved, and whether anything is.
func (s *Store) Left() (bytes uint64, more bool) {
	p := s.progress()
	for _, t := range s.tree.tables {
		if !below(t.last, p.next) {
			bytes += uint64(t.size)
		}
	}
	return bytes, !p.done()
}

// Held reports whether a view has outlasted two steps. It keeps its tables, so more steps could fill
// the disk.
func (s *Store) Held() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for v := range s.mu.views {
		if below(v.next, s.mu.before) {
			return true
		}
	}
	return false
}

// Move moves some blocks to the store that has the records. No older program may start here any more.
func (s *Store) Move(ctx context.Context, to *store.Store) error {
	was := s.progress()
	now := progress{spent: slices.Clone(was.spent)}
	err := to.Adopt(ctx, func(add func(*store.Block) error) (err error) {
		now.next, err = s.offer(was.next, add)
		return err
	})
	if err != nil {
		return err
	}
	for _, t := range s.tree.tables {
		if !below(t.last, was.next) && below(t.last, now.next) {
			now.spent = append(now.spent, t.number)
		}
	}
	if err := checkfile.Write(filepath.Join(s.tree.dir, progressName), progressMagic, now.append(nil)); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.progress, s.mu.before = now, was.next
	return nil
}

// offer adds the blocks from a key on, and returns the key of the first that was not taken.
func (s *Store) offer(from []byte, add func(*store.Block) error) (next []byte, err error) {
	for _, kind := range []byte{keyValues, keyBlock} {
		err := s.tree.walk(later([]byte{kind}, from), []byte{kind + 1}, func(key, value []byte) error {
			b, err := s.blockAt(key, value)
			if next = key; err != nil {
				return err
			}
			return add(b)
		})
		if err != nil {
			return next, s.noted(err)
		}
	}
	return []byte{keyEnd}, nil
}

// blockAt is the block whose values a pair has; nil if there is none.
func (s *Store) blockAt(home, values []byte) (_ *store.Block, err error) {
	const placeBytes = 1 + 8
	key, value := home, values
	if home[0] == keyValues {
		key = append([]byte{keyBlock}, home[min(placeBytes, len(home)):]...)
		if value, err = s.tree.get(key); value == nil {
			return nil, err
		}
	}
	b, err := s.parse(key, value)
	if err != nil || !slices.Equal(b.home, home) {
		return nil, err
	}
	if home[0] == keyValues {
		b.Data, err = b.joined(values)
	}
	return &b.Block, err
}

// Free removes the tables that nobody needs, and at last everything: then it is gone.
func (s *Store) Free() (gone bool, err error) {
	s.mu.Lock()
	needed := progress{next: s.mu.next}
	for v := range s.mu.views {
		if below(v.next, needed.next) {
			needed.next = v.next
		}
	}
	s.mu.Unlock()
	keep := map[string]bool{}
	for _, t := range s.tree.tables {
		keep[t.path] = !below(t.last, needed.next)
	}
	if err = removeTables(s.tree.dir, keep); err == nil && needed.done() {
		err = removeRest(s.tree.dir)
	}
	if err != nil {
		return false, fmt.Errorf("remove the old store: %w", err)
	}
	return needed.done(), nil
}

// RemoveUnfinished removes the tables that an older program was writing at its end, as it would
// itself. If it died of a full disk, they have the room that a start needs.
func RemoveUnfinished(dir string) error {
	numbers, err := readManifest(dir)
	if err != nil {
		return err
	}
	keep := map[string]bool{}
	for _, number := range numbers {
		keep[numbered(dir, number, tableSuffix)] = true
	}
	paths, err := filesOf(dir, tableSuffix)
	for _, path := range paths {
		if keep[path] {
			continue
		}
		if _, broken := (&table{path: path}).readIndex(); errors.Is(broken, errChanged) {
			err = errors.Join(err, remove(path))
		}
	}
	return err
}

func removeTables(dir string, keep map[string]bool) error {
	paths, err := filesOf(dir, tableSuffix)
	return errors.Join(err, remove(slices.DeleteFunc(paths, func(path string) bool { return keep[path] })...))
}

// removeRest removes the progress last: it says that what is left means nothing.
func removeRest(dir string) error {
	paths, err := filesOf(dir, memtableSuffix, valuesSuffix)
	for _, name := range []string{manifestName, "MANIFEST-REWRITE", "KEYREGISTRY", "DISCARD", "LOCK"} {
		paths = append(paths, filepath.Join(dir, name))
	}
	if err := errors.Join(err, remove(paths...), checkfile.SyncDir(dir)); err != nil {
		return err
	}
	return remove(filepath.Join(dir, progressName))
}

func remove(paths ...string) error {
	for _, path := range paths {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
