package legacy

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"

	"github.com/tarbitrator/tarbitrator/internal/golden"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openBadger(t *testing.T, dir string) *badger.DB {
	db, err := badger.Open(badger.DefaultOptions(dir).WithLogger(nil).WithCompression(options.None).WithBlockCacheSize(0).
		WithMemTableSize(128 << 10).WithValueThreshold(500).WithValueLogFileSize(1 << 20).WithNumCompactors(0).WithNumLevelZeroTablesStall(99))
	must(t, err)
	return db
}

func contents(dir string) (map[string]string, error) {
	tree, err := openTree(dir, nil)
	if err != nil {
		return nil, err
	}
	all := map[string]string{}
	return all, tree.walk(nil, []byte{keyEnd}, func(key, value []byte) error {
		again, err := tree.get(key)
		all[string(key)] = string(value) + string(again)
		return err
	})
}

// What Badger's engine has written is read without it: tables, a memtable, a value log, empty logs.
func TestTreeIsWhatBadgerWrote(t *testing.T) {
	dir, rng, want := t.TempDir(), rand.New(rand.NewPCG(1, 2)), map[string]string{}
	change := func(db *badger.DB, n int) {
		for i := range n {
			key, value := fmt.Sprint("d", rng.IntN(700)), fmt.Sprint(i, strings.Repeat("v", rng.IntN(520)))
			must(t, db.Update(func(txn *badger.Txn) error {
				if want[key] = value + value; i%4 > 0 {
					return txn.Set([]byte(key), []byte(value))
				}
				delete(want, key)
				return txn.Delete([]byte(key))
			}))
		}
	}
	db := openBadger(t, dir)
	change(db, 2000)
	must(t, db.Close())
	db = openBadger(t, dir)
	defer db.Close()
	change(db, 100)
	must(t, os.WriteFile(filepath.Join(dir, "00099.mem"), nil, 0o600))
	if got, err := contents(dir); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %d keys, %v, want %d with their values", len(got), err, len(want))
	}
}

// loaded is a store of tables with ten blocks each, of one row at 0, 10, 20 and so on.
func loaded(t *testing.T, tables, blockBytes int) (dir string) {
	dir = t.TempDir()
	l, err := NewLoader(dir, store.NewDisk(nil), nil)
	must(t, err)
	for i := range 10 * tables {
		must(t, l.Add(appendNumbers(append(timeKey(1, int64(10*i)), blockLocal), 1), bytes.Repeat([]byte{1}, blockBytes)))
		if i%10 == 9 {
			_, err = l.Cut()
			must(t, err)
		}
	}
	must(t, l.Finish(t.Context(), 0))
	return dir
}

func TestBadgerOpensWhatWasLoaded(t *testing.T) {
	db := openBadger(t, loaded(t, 3, 1000))
	defer db.Close()
	must(t, db.VerifyChecksum())
	must(t, db.View(func(txn *badger.Txn) error {
		_, err := txn.Get(appendNumbers(append(timeKey(1, 150), blockLocal), 1))
		return err
	}))
}

func TestNoChangedByteIsBelieved(t *testing.T) {
	dir := loaded(t, 1, 3)
	path := numbered(dir, 1, tableSuffix)
	good, err := os.ReadFile(path)
	must(t, err)
	for i := range good {
		bad := bytes.Clone(good)
		bad[i] ^= 1
		for _, content := range [][]byte{bad, good[:i]} {
			must(t, errors.Join(os.Remove(path), os.WriteFile(path, content, 0o600)))
			if _, err := openTable(dir, 1); !errors.Is(err, store.ErrDamaged) {
				t.Fatalf("byte %d of %d: got %v, want %v", i, len(content), err, store.ErrDamaged)
			}
		}
	}
}

func TestOnlyUnfinishedTablesAreRemoved(t *testing.T) {
	dir := loaded(t, 2, 3)
	path := func(n uint64) string { return numbered(dir, n, tableSuffix) }
	must(t, errors.Join(os.Truncate(path(2), 9), os.Link(path(1), path(3)), os.WriteFile(path(4), make([]byte, 99), 0o600), RemoveUnfinished(dir)))
	if left, _ := filesOf(dir, tableSuffix); len(left) != 3 || left[2] != path(3) {
		t.Errorf("got %q, want the first three", left)
	}
}

var testConfig = Config{Head: func([]byte) (Head, error) { return Head{Last: 1 << 20, Rows: 1}, nil }}

func TestLatest(t *testing.T) {
	s, err := Open(loaded(t, 12, 1), testConfig)
	must(t, err)
	for to := int64(-3); to < 1300; to += 7 {
		first, ok, err := s.View().Latest(1, store.Span{From: math.MinInt64, To: to})
		if want := min((to-1)/10*10, 1190); err != nil || ok != (to > 0) || ok && first != want {
			t.Fatalf("before %d: got %d, %v, %v, want %d", to, first, ok, err, want)
		}
	}
}

// counter is a store.Catalog that keeps all blocks as they are.
type counter struct {
	store.Catalog
	blocks int
}

func (*counter) Kept() (oldest, window int64) { return 0, math.MaxInt64 / 2 }

func (c *counter) Pack(r *store.Reader, of store.Series, emit func(*store.Block) error) error {
	for r.Begin(of, store.Always); ; c.blocks++ {
		b, err := r.Next()
		if b == nil {
			return err
		}
		if err := emit(b); err != nil {
			return err
		}
	}
}

// A store that takes four fifths of its disk is moved, with a restart after each step.
func TestTablesGoOneByOne(t *testing.T) {
	const size = 2500 << 10
	dir, c := loaded(t, 20, 10<<10), &counter{}
	disk := store.NewDisk(func() (free, _ uint64) {
		names, _ := os.ReadDir(dir)
		free = size
		for _, name := range names {
			info, _ := name.Info()
			free -= uint64(info.Size())
		}
		return free, 4 * size
	})
	to, err := store.Open(store.Config{Dir: dir, Disk: disk, Log: slog.Default(), Catalog: func(store.Records) (store.Catalog, error) { return c, nil }})
	must(t, err)
	to.Commit(1, 1, 0)
	for gone := false; !gone; {
		s, err := Open(dir, testConfig)
		must(t, err)
		must(t, s.Move(t.Context(), to))
		gone, err = s.Free()
		must(t, err)
	}
	if c.blocks != 200 {
		t.Errorf("got %d blocks, want 200", c.blocks)
	}
}

func TestGolden(t *testing.T) {
	golden.Promise(t, "takeover.golden", progress{next: []byte("d-key"), spent: []uint64{1, 300}}.append(nil))
	value, err := os.ReadFile("../testdata/apart.golden")
	must(t, err)
	s, err := parseStored(appendNumbers(append(timeKey(1, 2), blockLocal), 3), value, 7)
	if err != nil || len(s.Data) != 20 || s.Size != 5020 || !bytes.HasPrefix(s.home, []byte("B\x01\x02\x03\x04\x05\x06\x07\x08")) {
		t.Errorf("got %+v, %v, want 20 bytes and 5000 apart", s, err)
	}
}

// Whatever pair a copy brings, reading the store that is made of it does not panic.
func FuzzCopy(f *testing.F) {
	f.Add(appendNumbers(append(timeKey(1, 2), blockLocal), 3), []byte{formApart, 8: 0, 9: 5})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		dir := t.TempDir()
		l, err := NewLoader(dir, store.NewDisk(nil), nil)
		if must(t, err); !IsCopy(key) || l.Add(key, value) != nil {
			return
		}
		_, err = l.Cut()
		must(t, errors.Join(err, l.Finish(t.Context(), 0)))
		if s, err := Open(dir, testConfig); err == nil {
			_, _ = s.Whole(0, 0)
			_, _ = s.offer(nil, func(*store.Block) error { return nil })
		}
	})
}

// No bytes make a decoder panic, or give an item without a key.
func FuzzDecoders(f *testing.F) {
	f.Add([]byte("\x00\x00\x09\x00k12345678\x00\x00\x00v\x00\x00\x00\x00\x00\x00\x00\x01"))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = parseProgress(b)
		_, _ = parseStored(append([]byte{keyBlock}, b...), b, 7)
		for _, it := range append(parsePage(b), parseLog(b)...) {
			if len(it.key) == 0 {
				t.Error("no key")
			}
		}
	})
}
