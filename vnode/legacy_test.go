package vnode

import (
	"archive/zip"
	"bytes"
	"compress/bzip2"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sample"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

var oldStores = flag.String("old-stores", "testdata/legacy/stores.zip.bz2", "what an older program has recorded")

// oldCase is a directory of an older program, the whole log, and what that program made of both.
type oldCase struct {
	Checkpoint id.Index
	Digest     Digest
	Trashed    int
	state      fs.FS
	log        []consensus.Entry
}

func oldCases(t *testing.T) map[string]oldCase {
	read := func(b []byte, err error) []byte {
		must(t, err)
		return b
	}
	all := read(io.ReadAll(bzip2.NewReader(bytes.NewReader(read(os.ReadFile(*oldStores))))))
	archive, err := zip.NewReader(bytes.NewReader(all), int64(len(all)))
	must(t, err)
	names, err := fs.Glob(archive, "*")
	must(t, err)
	cases := map[string]oldCase{}
	for _, name := range names {
		var c oldCase
		c.state, err = fs.Sub(archive, name+"/state")
		must(t, errors.Join(err, json.Unmarshal(read(fs.ReadFile(archive, name+"/want")), &c)))
		for d := (decoder{src: read(fs.ReadFile(archive, name+"/log"))}); len(d.src) > 0; {
			c.log = append(c.log, consensus.Entry{Index: id.Index(len(c.log) + 1), Term: 1, Data: d.bytes()})
		}
		cases[name] = c
	}
	return cases
}

func firstState(cfg Config) string { return (&stateDirs{dir: cfg.Dir}).state(0) }

// config is that of a replica in a copy of the directory.
func (c oldCase) config(t *testing.T) Config {
	cfg := testConfig(t.TempDir())
	must(t, os.CopyFS(firstState(cfg), c.state))
	return cfg
}

func wantDigest(t *testing.T, when string, v *Vnode, want Digest) {
	t.Helper()
	if got := mustDigest(t, v); got != want {
		t.Fatalf("%s: got %+v, want %+v", when, got, want)
	}
}

func applyEach(t *testing.T, v *Vnode, entries []consensus.Entry) {
	for one := range slices.Chunk(entries, 1) {
		_, err := v.Apply(one)
		must(t, err)
	}
}

func takeStep(t *testing.T, v *Vnode) bool {
	t.Helper()
	moved, err := v.current.Load().takeStep(t.Context())
	must(t, err)
	return moved
}

func takeAll(t *testing.T, v *Vnode) {
	t.Helper()
	for v.Takeover().Pending {
		if !takeStep(t, v) && v.Takeover().Pending {
			t.Fatal("the takeover waits")
		}
	}
	for _, pattern := range []string{"*.sst", "*.mem", "*.vlog", "[A-Z]*", "takeover"} {
		if left, _ := filepath.Glob(filepath.Join(v.current.Load().dir, pattern)); len(left) > 0 {
			t.Errorf("left of the old store: %q", left)
		}
	}
}

type testWayBack struct{ closed bool }

func (w *testWayBack) IsOpen() bool       { return !w.closed }
func (w *testWayBack) Close(string) error { w.closed = true; return nil }

// What the last version with Badger has left is read for ever: after a stop, after a power cut that
// made holes, and after a death at each step of an UNDROP.
func TestOldStores(t *testing.T) {
	for name, c := range oldCases(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := openAt(t, c.config(t), c.Checkpoint)
			if s := v.current.Load(); !s.settled() {
				applyEach(t, v, c.log[c.Checkpoint:s.floor-1])
				if _, err := v.Snapshot(); !errors.Is(err, ErrReplaying) || takeStep(t, v) {
					t.Fatalf("a store with holes is copied or moved: %v", err)
				}
				must(t, v.Close())
				v = openAt(t, v.cfg, c.Checkpoint)
			}
			applyEach(t, v, c.log[c.Checkpoint:])
			wantDigest(t, "replayed", v, c.Digest)
			wantDigest(t, "copied", copyTo(t, v, testConfig(t.TempDir())), c.Digest)
			takeAll(t, v)
			must(t, v.Close())
			v = openAt(t, v.cfg, c.Digest.Applied)
			wantDigest(t, "taken over", v, c.Digest)
			catalog, rest, err := loadCatalog(v.current.Load().store.Records())
			must(t, err)
			if len(catalog.dropped)+len(rest) > 0 || len(v.Trashed()) != c.Trashed {
				t.Errorf("%d tombstones, %d orphans, %d in the trash, want 0, 0, %d", len(catalog.dropped), len(rest), len(v.Trashed()), c.Trashed)
			}
		})
	}
}

// copyTo makes a replica of a copy that is interrupted, and loses a piece.
func copyTo(t *testing.T, from *Vnode, cfg Config) *Vnode {
	v, snap := openTest(t, cfg, nil), mustSnapshot(t, from)
	first := mustReceive(t, v, 1, snap.Index())
	pieces(t, snap, first, 1)
	_, _, _ = snap.Read(first.After())
	must(t, first.Close())
	finish(t, snap, mustReceive(t, v, 1, snap.Index()))
	must(t, errors.Join(snap.Close(), v.Install(snap.Index())))
	return v
}

// A takeover of many steps meets a full disk before each, and dies after each: with its progress
// noted, and without.
func TestTakeoverAtEveryStep(t *testing.T) {
	t.Parallel()
	c := oldCases(t)["stopped"]
	cfg := c.config(t)
	var free atomic.Uint64
	cfg.Disk = store.NewDisk(func() (uint64, uint64) { return free.Load(), 128 << 10 })
	v, steps := openAt(t, cfg, c.Checkpoint), 0
	goOn := func(left *Vnode) {
		wantDigest(t, fmt.Sprint("killed in step ", steps), left, c.Digest)
		takeAll(t, left)
		wantDigest(t, fmt.Sprint("gone on from step ", steps), left, c.Digest)
	}
	for note := filepath.Join(firstState(cfg), "takeover"); ; steps++ {
		free.Store(0)
		if _, err := v.current.Load().takeStep(t.Context()); !store.IsShortage(err) {
			must(t, err) // there was nothing to write
		}
		wantDigest(t, "on a full disk", v, c.Digest)
		free.Store(1 << 30)
		before, _ := os.ReadFile(note)
		if !v.Takeover().Pending || !takeStep(t, v) {
			break
		}
		die(t, v, c.Checkpoint, goOn)
		if must(t, os.Remove(note)); before != nil {
			must(t, os.WriteFile(note, before, 0o600))
		}
		die(t, v, c.Checkpoint, goOn)
	}
	if steps < 3 {
		t.Errorf("only %d steps", steps)
	}
}

func TestOldTablesStayForTheirReaders(t *testing.T) {
	c := oldCases(t)["stopped"]
	v := openAt(t, c.config(t), c.Checkpoint)
	snap := mustSnapshot(t, v)
	takeStep(t, v)
	takeStep(t, v)
	_, err := snap.Digest(t.Context())
	must(t, errors.Join(err, snap.Close()))
	takeAll(t, v)
}

func TestTakeoverWaitsForALongReader(t *testing.T) {
	c := oldCases(t)["stopped"]
	cfg := c.config(t)
	cfg.Disk = store.NewDisk(func() (uint64, uint64) { return 1 << 30, 128 << 10 })
	v := openAt(t, cfg, c.Checkpoint)
	snap := mustSnapshot(t, v)
	if got := fmt.Sprint(takeStep(t, v), takeStep(t, v), takeStep(t, v)); got != "true true false" {
		t.Errorf("steps beside a copy: %s, want two", got)
	}
	must(t, snap.Close())
	takeAll(t, v)
}

// While the way back is open the old store and the log stay. Once an older program has taken it, what
// this one had made counts no more.
func TestWayBack(t *testing.T) {
	c, way := oldCases(t)["hole-1"], &testWayBack{}
	cfg := testConfig(t.TempDir())
	cfg.WayBack = way
	v := openTest(t, cfg, nil)
	applyEach(t, v, c.log[:1])
	must(t, v.Close())
	must(t, os.CopyFS(firstState(cfg), c.state))
	v = openAt(t, cfg, c.Checkpoint)
	applyEach(t, v, c.log[c.Checkpoint:])
	mergeAll(t, v)
	if index, err := v.Checkpoint(t.Context()); index != 0 || err != nil || takeStep(t, v) {
		t.Fatalf("the log or the old store may go: checkpoint %d, %v", index, err)
	}
	die(t, v, c.Checkpoint, func(left *Vnode) { wantDigest(t, "without a replay", left, c.Digest) })
	way.closed = true
	if index, err := v.Checkpoint(t.Context()); index != c.Digest.Applied {
		t.Errorf("checkpoint %d, %v, want %d", index, err, c.Digest.Applied)
	}
	must(t, v.Close())
	must(t, os.Truncate(filepath.Join(firstState(cfg), "00001.mem"), 0))
	if _, err := Open(cfg, c.Digest.Applied, nil, time.Now, slog.New(slog.DiscardHandler)); !errors.Is(err, ErrDamaged) {
		t.Errorf("the old store has changed, and the log is gone: got %v, want %v", err, ErrDamaged)
	}
}

// The model holds for a copy of the old form, of whatever today's version writes, while it is moved.
func TestModelOverAnOldStore(t *testing.T) {
	for _, seed := range sample.Of(t, *firstSeed, max(2, *seeds/3)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			v, l := leader(t, testConfig(t.TempDir()))
			g := newGenerator(t, seed, v)
			for range 200 {
				[]func(){g.step, g.stepTrash}[seed%2]()
			}
			cfg, n := g.config(), len(l.entries)*3/4
			cfg.Level = func() level.Level { return level.Level(seed % uint64(level.Files)) } // it has not heard yet
			sender := openTest(t, cfg, nil)
			feed(t, g.rng, sender, l.entries[:n])
			copied := copyTo(t, sender, g.config())
			feed(t, g.rng, copied, l.entries[n:])
			g.check(copied)
			takeStep(t, copied)
			g.check(copied)
			takeAll(t, copied)
			mergeAll(t, copied)
			wantDigest(t, "taken over", copied, mustDigest(t, v))
		})
	}
}

func TestCopyOfTheNewFormClosesTheWayBack(t *testing.T) {
	c := oldCases(t)["undrop-1"]
	for _, l := range []level.Level{level.Balanced, level.Files} {
		from, to, way := testConfig(t.TempDir()), testConfig(t.TempDir()), &testWayBack{}
		from.Level, to.WayBack = func() level.Level { return l }, way
		sender := openTest(t, from, nil)
		applyEach(t, sender, c.log)
		if wantDigest(t, "copied", copyTo(t, sender, to), c.Digest); way.closed != l.Has(level.Files) {
			t.Errorf("a copy from level %d: closed is %v", l, way.closed)
		}
	}
}

func TestOldProgress(t *testing.T) {
	dir := t.TempDir()
	content, err := os.ReadFile("testdata/progress.golden")
	must(t, errors.Join(err, checkfile.Write(filepath.Join(dir, progressName), legacyProgressMagic, content)))
	if p, err := readProgress(dir); err != nil || fmt.Sprint(p.image) != fmt.Sprint(imageOf(900)) {
		t.Errorf("got %+v, %v, want %+v", p.image, err, imageOf(900))
	}
}

// After the UNDROP of an older program a replica has rows in another series. That it has none in the
// one that is asked for must not pass for a repair.
func TestNoPatchFromOtherSeries(t *testing.T) {
	c := oldCases(t)["undrop-1"]
	cfg := testConfig(t.TempDir())
	cfg.Level = func() level.Level { return level.Balanced }
	v := openTest(t, cfg, nil)
	applyEach(t, v, c.log)
	s, q := v.current.Load(), store.Request{}
	series, err := allSeries(s.records())
	must(t, err)
	for _, of := range series {
		q.Gaps = append(q.Gaps, store.Gap{Series: of, Span: store.Always})
	}
	_, err = s.askPatch(t.Context(), peerOf(v), q)
	must(t, err)
	if _, err := s.askPatch(t.Context(), peerOf(copyTo(t, v, testConfig(t.TempDir()))), q); err == nil {
		t.Error("it was answered")
	}
}
