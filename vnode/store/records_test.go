package store

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"

	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// recordStore is a store without rows, and a model of its records.
type recordStore struct {
	*Store
	t    *testing.T
	want map[string]string
}

// newRecordStore returns a store with a base file of about 1 MB.
func newRecordStore(t *testing.T) *recordStore {
	s := &recordStore{t: t, want: map[string]string{}}
	s.open(t.TempDir())
	for i := range 1000 {
		s.set(i, strings.Repeat("x", 1000))
	}
	s.must(s.commitAndFlush())
	return s
}

func (s *recordStore) must(err error) {
	if s.t.Helper(); err != nil {
		s.t.Fatal(err)
	}
}

// open opens dir as after a crash, and compares the records with the model.
func (s *recordStore) open(dir string) {
	var err error
	s.Store, err = Open(Config{Dir: dir, Disk: NewDisk(nil), Log: slog.New(slog.DiscardHandler), Catalog: func(Records) (Catalog, error) { return noCatalog{}, nil }})
	s.must(err)
	got := map[string]string{}
	s.must(s.Records().Walk(nil, func(key, value []byte) error { got[string(key)] = string(value); return nil }))
	if !maps.Equal(got, s.want) {
		s.t.Fatalf("the %d records differ from the %d of the model", len(got), len(s.want))
	}
}

func (s *recordStore) set(n int, value string) {
	s.Set(fmt.Append(nil, "k", n), []byte(value))
	s.want[fmt.Sprint("k", n)] = value
}

func (s *recordStore) remove(n int) {
	s.Delete(fmt.Append(nil, "k", n))
	delete(s.want, fmt.Sprint("k", n))
}

func (s *recordStore) commitAndFlush() error {
	s.Commit(s.pending.index+1, 1, 0)
	return s.Flush(s.t.Context())
}

func (s *recordStore) paths() []string {
	s.must(s.removeObsolete(s.t.Context()))
	paths, err := filepath.Glob(filepath.Join(s.cfg.Dir, "*"+recordsSuffix))
	s.must(err)
	return paths
}

func TestFlushWritesOnlyChangedRecords(t *testing.T) {
	s := newRecordStore(t)
	s.set(5, "new")
	s.remove(999)
	s.must(s.commitAndFlush())
	info, err := os.Stat(s.paths()[1])
	if s.must(err); info.Size() > 500 {
		t.Errorf("two changes took %d bytes", info.Size())
	}
	s.open(s.cfg.Dir)
}

func TestRecordFileWithSeveralSSTables(t *testing.T) {
	s := newRecordStore(t)
	for i := range 1000 {
		s.set(i, strings.Repeat(fmt.Sprint(i), 1200))
	}
	s.must(s.commitAndFlush())
	s.open(s.cfg.Dir)
}

// Random changes survive failed flushes, merges and restarts, and the files do not accumulate.
func TestRecordFilesMatchModel(t *testing.T) {
	s, rng := newRecordStore(t), rand.New(rand.NewPCG(1, 2))
	change := func() {
		for range rng.IntN(1 << rng.IntN(11)) {
			if n := rng.IntN(1500); rng.IntN(3) == 0 {
				s.remove(n)
			} else {
				s.set(n, strings.Repeat(fmt.Sprint(rng.IntN(10)), 1000*rng.IntN(3)))
			}
		}
	}
	for range sample.Size(60, 20) {
		if change(); rng.IntN(4) == 0 {
			obstacle := filepath.Join(s.cfg.Dir, manifestName+".new")
			if s.must(os.Mkdir(obstacle, 0o700)); s.commitAndFlush() == nil {
				t.Fatal("the flush did not fail")
			}
			s.must(os.Remove(obstacle))
			change()
		}
		s.must(s.commitAndFlush())
		if got, listed := s.paths(), s.saved.recordFiles.numbers(); len(got) != len(listed) || len(got) > 6 {
			t.Fatalf("got the files %v, and the manifest lists %v", got, listed)
		}
		restarted := *s
		if restarted.open(s.cfg.Dir); rng.IntN(4) == 0 {
			*s = restarted
		}
	}
}

// Open detects damage in the base file and in each delta file, and a scrub repairs it.
func TestDamagedRecordFiles(t *testing.T) {
	s := newRecordStore(t)
	for _, damage := range []func(string) error{os.Remove, func(path string) error { return os.Truncate(path, 20) }} {
		for file := range 3 {
			for range 2 {
				s.set(file, fmt.Sprint(s.pending.index))
				s.must(s.commitAndFlush())
			}
			path := s.paths()[file]
			s.must(damage(path))
			s.must(damage(path + checkfile.MirrorSuffix))
			if _, err := Open(s.cfg); !errors.Is(err, ErrDamaged) {
				t.Fatalf("file %d: got %v, want ErrDamaged", file, err)
			}
			s.must(s.Scrub(0, func(uint64, int) error { return nil }))
			s.must(s.Flush(t.Context()))
			s.open(s.cfg.Dir)
		}
	}
}

// Every later version must read testdata/deltas. Its base file sets k1 and k2. Its delta file
// deletes k1 and sets k3.
func TestRecordedDeltas(t *testing.T) {
	s := &recordStore{t: t, want: map[string]string{"k2": "b", "k3": "c"}}
	s.open("testdata/deltas")
}
