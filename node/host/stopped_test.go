package host

import (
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
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// testGrace is how long a testHost keeps the files of a replaced replica.
const testGrace = 20 * time.Second

func (s *fakeShard) IsDamaged() bool { return s.damaged.Load() }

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

func TestOldFilesStayUntilSuccessorVotes(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		g := createDemo(t, a, 1).Groups[0]
		b.restartBroken(g, errBadFile).Store(true)
		tc.waitFor("the files are set aside", func() bool { return len(b.setAsideFiles()) == 1 })
		staysFor := func(d time.Duration) {
			t.Helper()
			start := time.Now()
			tc.waitFor("time passes", func() bool { return time.Since(start) > d })
			if len(b.setAsideFiles()) == 0 {
				t.Fatal("the files were removed")
			}
		}
		staysFor(2 * testGrace)
		shard, _ := a.Shard(g)
		shard.(*fakeShard).damaged.Store(true)
		b.diskIsShort.Store(true)
		staysFor(3 * replaceCheckInterval)
		shard.(*fakeShard).damaged.Store(false)
		tc.waitFor("the files make way for the successor", func() bool { return len(b.setAsideFiles()) == 0 })
	})
}

// openDamagedLog stops h, and calls OpenLog on a WAL whose segments are missing.
func openDamagedLog(t *testing.T, h *testHost, edit func(*record.Record) error) (setAside string, err error) {
	h.kill()
	options, log := wal.Options{SegmentBytes: 4 << 10}, slog.New(slog.DiscardHandler)
	rec, err := record.Open(h.dir)
	if err != nil {
		t.Fatal(err)
	}
	defer rec.Close()
	l, err := OpenLog(h.dir, options, rec, log)
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(l.Close(), edit(rec))
	segments, _ := filepath.Glob(filepath.Join(h.dir, walName, "*"+wal.SegmentSuffix))
	for _, path := range segments {
		err = errors.Join(err, os.Remove(path))
	}
	if err != nil {
		t.Fatal(err)
	}
	if l, err = OpenLog(h.dir, options, rec, log); err == nil {
		if l.StartSequence() < lostWALBatches {
			t.Errorf("the new WAL starts after batch %d", l.StartSequence())
		}
		err = l.Close()
	}
	setAside, listErr := SetAsideWAL(h.dir)
	return setAside, errors.Join(err, listErr)
}

func TestDamagedWALIsSetAsideOnlyBesideOtherCopies(t *testing.T) {
	unchanged := func(*record.Record) error { return nil }
	for name, c := range map[string]struct {
		replicas int
		edit     func(*record.Record) error
		starts   bool
	}{
		"two copies": {2, unchanged, true},
		"one copy":   {1, unchanged, false},
		"diverged":   {2, func(r *record.Record) error { return r.MarkStale("diverged", id.UUID{}) }, false},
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
			setAside, err := openDamagedLog(t, h, c.edit)
			_, refused := errors.AsType[*wal.DamageError](err)
			if (err == nil) != c.starts || refused == c.starts || (setAside != "") != c.starts {
				t.Errorf("%s: got %v, and %q is set aside", name, err, setAside)
			}
		})
	}
}
