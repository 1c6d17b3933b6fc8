package requirements

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func destroy(processes ...*programs.Process) {
	for _, p := range processes {
		p.StopWith(syscall.SIGKILL)
	}
}

// runRecover runs tnode recover on a stopped host.
func (s *site) runRecover(t *testing.T, code int, flags string, words ...string) string {
	t.Helper()
	return tnode(t, code, "recover --yes-i-accept-the-loss -c "+s.Conf+" "+flags, words...)
}

// awaitVgroupsInSync waits until every vgroup of the databases is in mode sync.
func (s *site) awaitVgroupsInSync(t *testing.T, databases ...string) {
	t.Helper()
	for _, db := range databases {
		s.Await(t, "SHOW "+db+".VGROUPS", "mode sync", func(l listing) bool { return len(l.Where("mode=sync")) == len(l) })
	}
}

func TestRecoverSite(t *testing.T) {
	t.Parallel()
	c := programs.NewSites(t, []string{"a", "a", "b", "b"}, "maxRetryWaitTime 5s").Start()
	a1, a2, b1, b2 := siteOf(t, c.Hosts[0]), siteOf(t, c.Hosts[1]), siteOf(t, c.Hosts[2]), siteOf(t, c.Hosts[3])
	databases := []string{"plant", "wide", "billing"}
	for i, options := range []string{"REPLICA 2 VGROUPS 2", "REPLICA 4 VGROUPS 1", "REPLICA 2 VGROUPS 2"} {
		a1.Create(t, databases[i], options)
		a1.Write(t, databases[i], 0, 80)
	}
	a1.Run(t, "ALTER DATABASE billing DEGRADE NEVER", "ALTER CLUSTER PRIMARY SITE 'a'")
	a1.awaitVgroupsInSync(t, databases...)
	c.AwaitHealthy()

	step(t, "an unsafe recovery is refused", func(t *testing.T) {
		b1.kill()
		destroy(c.Arbitrator)
		b2.Write(t, "wide", 80, 240) // in site b, only dnode 4 has these two statements
		b2.Run(t, "CREATE USER late PASS 'two-Rooms-2'")
		destroy(a1.Process, a2.Process)
		b1.runRecover(t, 1, "--arbitrator-is-lost", "dnode 4 has newer metadata")
		b2.kill()
		b2.runRecover(t, 1, "--arbitrator-is-lost", "dnode 3 does not respond", "--dnode-is-lost 3")
	})
	step(t, "from sync without the arbitrator", func(t *testing.T) {
		b1.startDecided(t)
		b2.runRecover(t, 0, "--arbitrator-is-lost", "To continue: dnode 3, dnode 4.", "Checking that the arbitrator is lost", "ALTER DATABASE billing DEGRADE DEFAULT",
			"Site a is no longer the primary site", "ALTER CLUSTER PRIMARY SITE")
		b2.Start()
		for _, s := range []*site{b1, b2} {
			s.AwaitCount(t, "plant", 80)
			s.AwaitCount(t, "wide", 240)
			s.AwaitCount(t, "billing", 80)
			awaitOutput(t, "status -c "+s.Conf, "HOST_OFFLINE dnode 2.*tnode join --replace")
		}
		b1.Run(t, "ALTER STABLE plant.meters ADD COLUMN w INT")
		b1.Write(t, "plant", 80, 160)
		if _, desc := plainHTTP(t, http.MethodPost, "root:taosdata@"+b1.HTTP+"/rest/sql", "", "INSERT INTO billing.m0 VALUES (NOW, 1)"); !strings.Contains(desc, "DEGRADE") {
			t.Errorf("a write with one copy: got %q, want a refusal", desc)
		}
		b1.Run(t, "ALTER DATABASE billing DEGRADE DEFAULT")
		b1.Write(t, "billing", 80, 160)
	})
	step(t, "each survivor rejects the lost site", func(t *testing.T) {
		for lost, stopped := range map[*site]*site{a1: b1, a2: b2} {
			stopped.kill()
			lost.Start()
			programs.Await(t, "the host stops serving", func() bool { return lost.CountLog("stopped serving") > 0 })
			lost.kill()
			stopped.Start()
		}
	})
	step(t, "the restored site gets half of every group", func(t *testing.T) {
		b2.AwaitCount(t, "plant", 160)
		programs.RestoreDnode(t, b2.Process, "1")
		programs.RestoreDnode(t, b2.Process, "2")
		a1.Configure("secondEp " + b2.Peer)
		for _, p := range []*programs.Process{c.Arbitrator, a1.Process, a2.Process} {
			if err := os.RemoveAll(filepath.Join(p.Dir, "data")); err != nil {
				t.Fatal(err)
			}
			p.Start()
		}
		programs.TrustArbitrator(t, programs.Dial(t, b2.Process), c.Arbitrator)
		programs.Await(t, "all hosts store the metadata", c.Ready)
		b2.awaitVgroupsInSync(t, databases...)
		c.AwaitSettled()
		c.AwaitHealthy()
	})
	step(t, "from async with the arbitrator", func(t *testing.T) {
		destroy(a1.Process, a2.Process)
		b1.AwaitCount(t, "plant", 160)
		b1.Write(t, "plant", 160, 200)
		b1.Write(t, "plant", 200, 240)
		b1.AwaitCount(t, "wide", 240)
		b1.AwaitCount(t, "billing", 160)
		b1.Run(t, "DROP USER late")
		b1.kill()
		_, running := recoverEither(t, b1, b2, "can serve without a recovery")
		running.kill()

		a2.startUntil(t, "link up")
		stopped, _ := recoverEither(t, a1, a2, "To continue: dnode 1, dnode 2.", " entries", "Done.")
		stopped.Start()
		a2.AwaitCount(t, "plant", 160)
		a2.AwaitCount(t, "wide", 240)
		a2.AwaitCount(t, "billing", 160)
		a2.Write(t, "plant", 160, 168)
	})
}

// recoverEither runs tnode recover on the stopped host, or on the running one if that has newer
// metadata. It returns the hosts that are then stopped and running.
func recoverEither(t *testing.T, stopped, running *site, words ...string) (*site, *site) {
	t.Helper()
	_, out := programs.Run(t, "", "tnode", "recover", "--yes-i-accept-the-loss", "-c", stopped.Conf)
	if strings.Contains(out, "has newer metadata") {
		running.kill()
		stopped.startUntil(t, "link up")
		return recoverEither(t, running, stopped, words...)
	}
	for _, w := range words {
		if !strings.Contains(out, w) {
			t.Fatalf("the output lacks %q:\n%s", w, out)
		}
	}
	return stopped, running
}

// startDecided starts a host in the state that an interrupted tnode recover on another host leaves.
func (s *site) startDecided(t *testing.T) {
	t.Helper()
	data := filepath.Join(s.Dir, "data")
	r, err := record.Open(data)
	if err == nil {
		err = errors.Join(r.BeginRecovery(record.Recovery{Survivors: []id.Host{4, 3}}), r.Close(), programs.AwaitReleased(data))
	}
	if err != nil {
		t.Fatal(err)
	}
	s.startUntil(t, "paused for tnode recover")
}

// startUntil starts a host that cannot serve, and waits for a new log message with text.
func (s *site) startUntil(t *testing.T, text string) {
	t.Helper()
	before := s.CountLog(text)
	s.Start()
	programs.Await(t, text, func() bool { return s.CountLog(text) > before })
}

// Site a is lost while site b downloads a snapshot. Site b has either its old state or the new one.
func TestRecoverFromSyncRecover(t *testing.T) {
	t.Parallel()
	c := programs.NewSites(t, []string{"a", "b"}, "walKeepForReplica 64KiB").Start()
	a, b := siteOf(t, c.Hosts[0]), siteOf(t, c.Hosts[1])
	a.Create(t, "plant", "REPLICA 2 VGROUPS 1")
	a.Write(t, "plant", 0, 80)
	a.awaitVgroupsInSync(t, "plant")
	c.AwaitHealthy()
	b.kill()
	a.Write(t, "plant", 80, 400_080)
	// The WAL that site b needs is removed within two checkpoints, which no statement can observe.
	compacted := time.Now().Add(12 * time.Second)
	programs.Await(t, "two checkpoints", func() bool {
		a.Write(t, "plant", 0, 80)
		return time.Now().After(compacted)
	})
	b.startUntil(t, "snapshot download started")
	destroy(a.Process, b.Process)
	b.runRecover(t, 0, "", " entries")
	b.Start()
	count := b.AwaitRows(t, "SELECT COUNT(*) AS n FROM plant.meters").Cell("n")
	n, err := strconv.Atoi(count)
	if err != nil || n%20_000 != 80 {
		t.Fatalf("got %s rows, want the 80 of mode sync and only whole statements since", count)
	}
	t.Logf("%d rows were kept", n)
	b.Write(t, "plant", n, n+8)
	b.AwaitCount(t, "plant", n+8)
}

func TestRecoverOnLearner(t *testing.T) {
	t.Parallel()
	c := programs.StartSites(t, "a", "b")
	a, learner := siteOf(t, c.Hosts[0]), siteOf(t, c.AddHost())
	a.Create(t, "plant", "REPLICA 2 VGROUPS 1")
	a.Write(t, "plant", 0, 80)
	learner.Configure("labels dc=c")
	learner.Start()
	a.Run(t, `ALTER CLUSTER PLACEMENT '{"primary_site":"a","rules":[{"dc":"c","role":"learner"}]}'`)
	programs.Admit(t, a.Process, learner.Process)
	programs.Await(t, "the learner has both groups", func() bool { return learner.CountLog("replica created") == 2 })
	a.Await(t, "SHOW TRANSACTIONS", "no rows", func(l listing) bool { return len(l) == 0 })
	destroy(c.Hosts[:2]...)
	learner.Stop()
	if out := learner.runRecover(t, 0, ""); strings.Count(out, "asynchronous copy") != 2 {
		t.Error("the output does not call both groups asynchronous copies")
	}
	learner.Start()
	learner.AwaitCount(t, "plant", 80)
	learner.Write(t, "plant", 80, 160)
	learner.Create(t, "later", "REPLICA 1 VGROUPS 1") // a learner would get no new vgroup
}
