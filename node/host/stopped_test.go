package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// testGrace is how long a testHost keeps the files of a replaced replica.
const testGrace = 20 * time.Second

func (s *fakeShard) IsDamaged() bool { return s.damaged.Load() }

func (s *fakeShard) CheckCopy() error {
	if s.IsDamaged() {
		return errBadFile
	}
	return nil
}

func (s *fakeShard) Scrub(context.Context, uint64, func(context.Context, uint64, int) error) error {
	if s.rotten.Swap(false) {
		s.damaged.Store(true)
	}
	return nil
}

var errBadFile = errors.New("bad checksum")

// restartBroken restarts h. Its current directory of g fails to open with cause. While the result is
// set, no other one can be created.
func (h *testHost) restartBroken(g id.Group, cause error) (blocksSuccessor *atomic.Bool) {
	if h.alive() {
		h.kill()
	}
	if err := os.WriteFile(filepath.Join(ReplicaDir(h.dir, g), "broken"), nil, 0o600); err != nil {
		h.cluster.t.Fatal(err)
	}
	blocksSuccessor = new(atomic.Bool)
	h.openShard = func(s Spec) (Shard, error) {
		if _, err := os.Stat(filepath.Join(s.Dir, "broken")); err == nil || blocksSuccessor.Load() {
			return nil, cause
		}
		return openFakeShard(s)
	}
	h.start()
	<-h.Started()
	return blocksSuccessor
}

func (h *testHost) setAsideFiles() []string {
	paths, _ := filepath.Glob(filepath.Join(h.dir, setAsideName, "*", "broken"))
	return paths
}

func (h *testHost) faultOf(g id.Group) string {
	report := h.Report()
	replica, _ := report.Group(g)
	return replica.Fault
}

// awaitObstacle waits until h reports why its replica of g is not replaced, and checks that it still has it.
func (h *testHost) awaitObstacle(g id.Group, text string) {
	h.cluster.t.Helper()
	h.cluster.waitFor(text, func() bool { return strings.Contains(h.faultOf(g), text) })
	if r := h.replicas.get(g); r.isAbandoned(h.View()) || r.state != stateFaulty {
		h.cluster.t.Fatalf("the replica is %v, or abandoned", r.state)
	}
}

func (h *testHost) awaitTwoCopies(g id.Group, want ...string) time.Duration {
	h.cluster.t.Helper()
	return h.cluster.waitFor("the new replica votes", func() bool {
		return slices.Equal(rows(h, g), want) && settled(h) && countVoters(h, g) == 3 && slices.Equal(dnodes(h, g), []id.Host{1, 2})
	})
}

func TestStoppedReplicaIsReplacedOnceADay(t *testing.T) {
	for _, cause := range []error{errBadFile, fmt.Errorf("open: %w", syscall.ENOENT)} {
		bubble(t, func(t *testing.T) {
			tc, a, b := startPair(t)
			groups := createDemo(t, a, 2).Groups
			g, other := groups[0], groups[1]
			write(t, a, g, "one")
			old, untouched := b.replicas.get(g).Replica, b.replicas.get(other).Replica
			b.restartBroken(g, cause)
			took := b.awaitTwoCopies(g, "one")
			if took < replaceDelay || b.replicas.get(g).Replica == old || b.replicas.get(other).Replica != untouched {
				t.Errorf("after %v, b has the replicas %+v", took, b.record.Replicas())
			}
			if first, second := b.RepairFiles(), b.RepairFiles(); !errors.Is(first, cause) || second != nil {
				t.Errorf("the replacement is reported as %v, and then as %v", first, second)
			}
			kept := tc.waitFor("the old files are removed", func() bool { return len(b.setAsideFiles()) == 0 })
			if took+kept < replaceDelay+testGrace {
				t.Errorf("they were removed after %v", kept)
			}

			b.restartBroken(g, cause)
			b.awaitObstacle(g, "already replaced")
		})
	}
}

func TestNewReplicaOutlivesTheMaster(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		g := createDemo(t, a, 1).Groups[0]
		write(t, a, g, "one")
		b.kill()
		if err := os.RemoveAll(ReplicaDir(b.dir, id.Mnode)); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(ReplicaDir(b.dir, id.Mnode), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		b.restartBroken(g, errBadFile)
		b.awaitTwoCopies(g, "one")
		tc.waitFor("b is up to date", func() bool { return b.UpToDate(id.Mnode) && b.UpToDate(g) && settled(b) })
		write(t, b, g, "two")
		tc.waitFor("both rows", func() bool { return len(rows(b, g)) == 2 })
		a.kill()
		write(t, b, g, "three")
		if _, err := b.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
	})
}

// A full disk or a wrong owner would stop a new replica too.
func TestReplicaWaitsForErrorOfHost(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		g := createDemo(t, a, 1).Groups[0]
		b.restartBroken(g, syscall.EACCES)
		start := time.Now()
		tc.waitFor("several attempts", func() bool { return time.Since(start) > 4*replaceDelay })
		if r := b.replicas.get(g); r.state != stateFaulty || len(b.setAsideFiles()) > 0 {
			t.Errorf("the replica is %v", r.state)
		}
	})
}

func TestOnlyCopyIsNotReplaced(t *testing.T) {
	const noMaster = "no other host responds as an intact master"
	t.Run("the other host is behind", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			_, a, b := startPair(t)
			g := createDemo(t, a, 1).Groups[0]
			b.kill()
			write(t, a, g, "only on a")
			a.restartBroken(g, errBadFile)
			b.start()
			a.awaitObstacle(g, noMaster)
		})
	})
	t.Run("the master is damaged", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			_, a, b := startPair(t)
			g := createDemo(t, a, 1).Groups[0]
			write(t, a, g, "one")
			shard, _ := a.Shard(g)
			shard.(*fakeShard).damaged.Store(true)
			b.restartBroken(g, errBadFile)
			b.awaitObstacle(g, noMaster)
			shard.(*fakeShard).damaged.Store(false)
			b.awaitTwoCopies(g, "one")
		})
	})
	t.Run("there were two masters", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			tc, a, b := startPair(t)
			g := createDemo(t, a, 1).Groups[0]
			pause := func(d time.Duration) {
				start := time.Now()
				tc.waitFor("the arbitrator learns the positions", func() bool { return time.Since(start) > d })
			}
			pause(time.Minute)
			clone := tc.cloneArbitrator()
			connect := func(arb *arbitrator.Machine, cut map[[2]string]bool) {
				tc.mu.Lock()
				defer tc.mu.Unlock()
				tc.arb.machine, tc.cut = arb, cut
			}
			a.losesMnodeFeeds.Store(true) // so that only the vgroup diverges
			connect(tc.arb.machine, map[[2]string]bool{{addrA, addrB}: true, {addrB, addrW}: true})
			write(t, a, g, "only on a")
			pause(time.Second)
			connect(clone, map[[2]string]bool{{addrA, addrB}: true, {addrA, addrW}: true})
			write(t, b, g, "only on b")
			a.kill()
			connect(clone, map[[2]string]bool{})
			a.restartBroken(g, errBadFile)
			a.awaitObstacle(g, "although term")
			if e := <-a.Diverged(); e.Group != g {
				t.Errorf("got %v", e)
			}
		})
	})
}

// keepsOldFiles checks that h still has the files of one replica after twice the grace period, and reports them.
func (h *testHost) keepsOldFiles(reason string) {
	t := h.cluster.t
	t.Helper()
	start := time.Now()
	h.cluster.waitFor("time passes", func() bool { return time.Since(start) > 2*testGrace })
	files, found := h.setAsideFiles(), h.OldFileFindings()
	if len(files) != 1 || len(found) != 1 {
		t.Fatalf("the old files are %v, and the findings %v", files, found)
	}
	if text := found[0].Description; !strings.Contains(text, filepath.Dir(files[0])) || !strings.Contains(text, reason) {
		t.Errorf("got %q, want the directory and %q", text, reason)
	}
}

func (h *testHost) awaitNoOldFiles() {
	h.cluster.t.Helper()
	h.cluster.waitFor("the old files are removed", func() bool { return len(h.setAsideFiles())+len(h.OldFileFindings()) == 0 })
}

func (h *testHost) fakeShard(g id.Group) *fakeShard {
	shard, _ := h.Shard(g)
	return shard.(*fakeShard)
}

func TestOldFilesMakeWayOnlyAfterMasterHasReadItsCopy(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		g := createDemo(t, a, 1).Groups[0]
		b.restartBroken(g, errBadFile).Store(true)
		tc.waitFor("the files are set aside", func() bool { return len(b.setAsideFiles()) == 1 })
		b.keepsOldFiles("incomplete")

		a.fakeShard(g).rotten.Store(true)
		b.diskIsShort.Store(true)
		b.keepsOldFiles("damaged")

		a.fakeShard(g).damaged.Store(false)
		b.awaitNoOldFiles()
	})
}

func TestOldFilesStayUntilTwoCopiesAreIntact(t *testing.T) {
	for name, fail := range map[string]func(master, standby *testHost, g id.Group) (repair func()){
		"the master has rotted": func(master, _ *testHost, g id.Group) func() {
			master.fakeShard(g).rotten.Store(true)
			return func() { master.fakeShard(g).damaged.Store(false) }
		},
		"the new replica has rotted": func(_, standby *testHost, g id.Group) func() {
			standby.fakeShard(g).rotten.Store(true)
			return func() { standby.fakeShard(g).damaged.Store(false) }
		},
		"the master is offline": func(master, _ *testHost, _ id.Group) func() {
			master.kill()
			return func() { master.start() }
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				_, a, b := startPair(t)
				g := createDemo(t, a, 1).Groups[0]
				write(t, a, g, "one")
				b.restartBroken(g, errBadFile)
				b.awaitTwoCopies(g, "one")

				repair := fail(a, b, g)
				b.keepsOldFiles("offline or damaged")
				repair()
				b.awaitNoOldFiles()
			})
		})
	}
}

// After tnode recover, two intact voters may both be copies of an empty replica.
func TestOldFilesOutliveRecovery(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		g := createDemo(t, a, 1).Groups[0]
		write(t, a, g, "one")
		b.restartBroken(g, errBadFile)
		b.awaitTwoCopies(g, "one")
		if dirs, err := b.StoppedDirs(g); len(dirs) != 1 {
			t.Errorf("repairs can use %v: %v", dirs, err)
		}

		if err := b.record.SaveHistory(&meta.View{History: meta.History{Number: 1}}); err != nil {
			t.Fatal(err)
		}
		b.diskIsShort.Store(true)
		b.keepsOldFiles("tnode recover")
		if dirs, err := b.StoppedDirs(g); len(dirs) != 0 || err != nil {
			t.Errorf("repairs would use %v, whose log indexes belong to another history: %v", dirs, err)
		}
	})
}

func TestOldFilesIncludeTheLog(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		g := createDemo(t, a, 1).Groups[0]
		write(t, a, g, "not flushed")
		b.restartBroken(g, errBadFile)
		b.awaitTwoCopies(g, "not flushed")

		list, err := ListOldFiles(b.dir)
		if len(list) != 1 {
			t.Fatal(list, err)
		}
		files, err := wal.DirFS(list[0].LogDir())
		if err != nil {
			t.Fatal(err)
		}
		entries, err := wal.Salvage(files, g, 1)
		if !slices.ContainsFunc(entries, func(e wal.Entry) bool { return strings.Contains(string(e.Data), "not flushed") }) {
			t.Errorf("got %v, %v", entries, err)
		}
	})
}

func TestListOldFiles(t *testing.T) {
	dataDir := t.TempDir()
	for _, name := range []string{
		"20270101T000000.000Z-vnode2", // without the number of a recovery
		"20270102T000000.000Z-1-wal", "20270103T000000.000Z-1-vnode2", "20270104T000000.000Z-1-vnode3.removed", "notes",
	} {
		if err := os.MkdirAll(filepath.Join(dataDir, setAsideName, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	list, err := ListOldFiles(dataDir)
	var got []string
	for _, old := range list {
		got = append(got, fmt.Sprint(old.since.Day(), old.Group, old.recoveries, old.partlyRemoved, old.LogDir() != ""))
	}
	want := []string{"4 0 1 true true", "3 2 1 false true", "2 0 1 false true", "1 2 0 false false"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

// openDamagedLog stops h, and calls OpenLog on a WAL whose segments are missing.
func openDamagedLog(t *testing.T, h *testHost, edit func(dataDir string, r *record.Record) error) (setAside string, err error) {
	h.kill()
	options, log := wal.Options{SegmentBytes: 4 << 10}, slog.New(slog.DiscardHandler)
	rec, err := record.Open(h.dir)
	if err != nil {
		t.Fatal(err)
	}
	defer rec.Close()
	l, err := OpenLog(t.Context(), h.dir, options, rec, nil, log)
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(l.Close(), edit(h.dir, rec))
	segments, _ := filepath.Glob(filepath.Join(h.dir, walName, "*"+wal.SegmentSuffix))
	for _, path := range segments {
		err = errors.Join(err, os.Remove(path))
	}
	if err != nil {
		t.Fatal(err)
	}
	if l, err = OpenLog(t.Context(), h.dir, options, rec, nil, log); err == nil {
		if l.StartSequence() < lostWALBatches {
			t.Errorf("the new WAL starts after batch %d", l.StartSequence())
		}
		err = l.Close()
	}
	list, listErr := ListOldFiles(h.dir)
	if len(list) > 0 {
		setAside = list[0].WAL
	}
	return setAside, errors.Join(err, listErr)
}

func TestDamagedWALIsSetAsideOnlyBesideOtherCopies(t *testing.T) {
	unchanged := func(string, *record.Record) error { return nil }
	garbleView := func(dataDir string, _ *record.Record) error {
		return os.WriteFile(filepath.Join(dataDir, "view"), []byte("the content of another file"), 0o600)
	}
	removeView := func(dataDir string, _ *record.Record) error { return os.Remove(filepath.Join(dataDir, "view")) }
	for name, c := range map[string]struct {
		replicas int
		edit     func(dataDir string, r *record.Record) error
		starts   bool
	}{
		"two copies": {2, unchanged, true},
		"one copy":   {1, unchanged, false},
		"diverged":   {2, func(_ string, r *record.Record) error { return r.MarkStale("diverged", id.UUID{}) }, false},

		"two copies, and a garbled cache": {2, garbleView, true},
		"two copies, and no cache":        {2, removeView, true},
		"one copy, and a garbled cache":   {1, garbleView, false},
	} {
		bubble(t, func(t *testing.T) {
			tc, a, b := startPair(t)
			g := createDemo(t, a, 1).Groups[0]
			if err := a.Exec(t.Context(), command.AlterReplica{Name: "demo", Replica: c.replicas}); err != nil {
				t.Fatal(err)
			}
			tc.waitFor("the members have changed", func() bool { return len(dnodes(a, g)) == c.replicas && settled(a) })
			h := []*testHost{a, b}[dnodes(a, g)[0]-1]
			tc.waitFor("the View is cached", func() bool { return id.Index(h.reconciledIndex.Load()) == a.View().Index })
			tc.waitFor("the mnode has a checkpoint of it", func() bool {
				v, err := mnode.ReadCheckpoint(h.dirOf(id.Mnode))
				return err == nil && !h.View().After(v)
			})
			setAside, err := openDamagedLog(t, h, c.edit)
			_, refused := errors.AsType[*wal.DamageError](err)
			if (err == nil) != c.starts || refused == c.starts || (setAside != "") != c.starts {
				t.Errorf("%s: got %v, and %q is set aside", name, err, setAside)
			}
		})
	}
}
