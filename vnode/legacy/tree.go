package legacy

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sort"

	"github.com/dgraph-io/badger/v4"
)

const (
	manifestName   = badger.ManifestFilename
	tableSuffix    = ".sst"
	memtableSuffix = ".mem"
	valuesSuffix   = ".vlog"
)

func numbered(dir string, number uint64, suffix string) string {
	return filepath.Join(dir, fmt.Sprintf("%06d%s", number, suffix))
}

// filesOf is the paths in a directory that have one of some suffixes.
func filesOf(dir string, suffixes ...string) (paths []string, err error) {
	names, err := os.ReadDir(dir)
	for _, name := range names {
		if slices.Contains(suffixes, filepath.Ext(name.Name())) {
			paths = append(paths, filepath.Join(dir, name.Name()))
		}
	}
	return paths, err
}

// tree is the keys and values of a Badger store that nobody writes. Any goroutine may read it.
type tree struct {
	dir         string
	tables      []*table   // that have a file
	runs        [][]*table // in each, the keys of a table lie behind those of the one before
	fingerprint []byte     // another one after each transaction
}

// readManifest is the numbers of the tables that count, rising.
func readManifest(dir string) ([]uint64, error) {
	f, err := os.Open(filepath.Join(dir, manifestName))
	if err != nil {
		return nil, err
	}
	manifest, _, err := badger.ReplayManifestFile(f, 0, badger.Options{})
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return nil, readError(f.Name(), err)
	}
	return slices.Sorted(maps.Keys(manifest.Tables)), nil
}

// openTree opens a store without some of its tables.
func openTree(dir string, without []uint64) (*tree, error) {
	numbers, err := readManifest(dir)
	if err != nil {
		return nil, err
	}
	t := &tree{dir: dir}
	for _, number := range numbers {
		if !slices.Contains(without, number) {
			x, err := openTable(dir, number)
			if err != nil {
				return nil, err
			}
			t.tables = append(t.tables, x)
		}
	}
	t.runs = intoRuns(t.tables)
	logs, err := filesOf(dir, memtableSuffix)
	sum := sha256.New()
	fmt.Fprintln(sum, numbers)
	for _, path := range logs {
		items, err := readMemtable(path)
		if err != nil {
			return nil, readError(path, err)
		}
		if len(items) > 0 {
			fmt.Fprintln(sum, len(items), items[len(items)-1].version)
			t.runs = append(t.runs, []*table{tableOf(items)})
		}
	}
	t.fingerprint = sum.Sum(nil)
	return t, err
}

// intoRuns needs no levels: versions say which item counts.
func intoRuns(tables []*table) (runs [][]*table) {
	for _, t := range slices.SortedFunc(slices.Values(tables), func(a, b *table) int { return bytes.Compare(a.first, b.first) }) {
		if i := slices.IndexFunc(runs, func(r []*table) bool { return below(r[len(r)-1].last, t.first) }); i >= 0 {
			runs[i] = append(runs[i], t)
		} else {
			runs = append(runs, []*table{t})
		}
	}
	return runs
}

// scan gives the keys that exist in a range. It reads no table that lies outside.
type scan struct {
	dir      string
	from, to []byte
	given    []byte // the last key
	cursors  []cursor
}

// cursor is the place of a scan in one run.
type cursor struct {
	tables []*table // the first is at hand
	page   *page    // of it; nil: it was not begun
	items  []item   // what is left of that
}

// scan begins with from, and ends before to.
func (t *tree) scan(from, to []byte) *scan {
	s := &scan{dir: t.dir, from: from, to: to, cursors: make([]cursor, len(t.runs))}
	for i, run := range t.runs {
		s.cursors[i].tables = run[sort.Search(len(run), func(i int) bool { return !below(run[i].last, from) }):]
	}
	return s
}

// fill leaves a cursor without items only at its end.
func (s *scan) fill(c *cursor) (err error) {
	for len(c.items) == 0 && len(c.tables) > 0 && below(c.tables[0].first, s.to) {
		switch t := c.tables[0]; {
		case c.page == nil:
			c.page, err = t.find(s.from)
		case c.page.number+1 < t.pages():
			c.page, err = t.page(c.page.number + 1)
		default:
			c.tables, c.page = c.tables[1:], nil
			continue
		}
		if err != nil {
			return err
		}
		all := c.page.items
		c.items = all[sort.Search(len(all), func(i int) bool { return !below(all[i].key, s.from) }):]
	}
	return nil
}

// next gives no key at the end, or with an error. Key and value stay valid, and must not be changed.
func (s *scan) next() (key, value []byte, err error) {
	for {
		var first *cursor
		for i := range s.cursors {
			c := &s.cursors[i]
			if err := s.fill(c); err != nil {
				return nil, nil, err
			}
			if len(c.items) > 0 && (first == nil || byKey(c.items[0], first.items[0]) < 0) {
				first = c
			}
		}
		if first == nil || !below(first.items[0].key, s.to) {
			return nil, nil, nil
		}
		it := first.items[0]
		older := bytes.Equal(it.key, s.given)
		if first.items, s.given = first.items[1:], it.key; older || it.flags&flagDeleted != 0 {
			continue
		}
		if it.flags&flagPointer != 0 {
			if it.value, err = readPointed(s.dir, it.value); err != nil {
				return nil, nil, err
			}
		}
		return it.key, it.value, nil
	}
}

// walk calls do for the keys of a range, until it fails.
func (t *tree) walk(from, to []byte, do func(key, value []byte) error) error {
	for s := t.scan(from, to); ; {
		key, value, err := s.next()
		if key == nil {
			return err
		}
		if err := do(key, value); err != nil {
			return err
		}
	}
}

// get is the value of a key; nil if there is none.
func (t *tree) get(key []byte) ([]byte, error) {
	_, value, err := t.scan(key, append(slices.Clip(key), 0)).next()
	return value, err
}
