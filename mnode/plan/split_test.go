package plan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// shipped returns the progress reported by a vgroup leader that copies its data instantly.
func (w *testCluster) shipped(v *meta.View, g meta.Group) SplitProgress {
	db, _ := v.Database(g.Database)
	if !db.Split.BeforeSwitch() || !v.Serves(g) {
		return SplitProgress{}
	}
	return SplitProgress{Pass: 1, Round: db.Split.Round, Final: db.Split.Phase == meta.Sealed && !w.vgroup(g.ID).slow}
}

// pairToSplit returns a cluster of two hosts with a database d in vgroups 2 and 3.
func pairToSplit(t *testing.T) *testCluster {
	w := newTestCluster(t, true)
	w.commit(command.CreateDnode{EndPoint: "b:6030"})
	w.addHost(2, uuidB, "b:6030")
	o := meta.DefaultOptions()
	o.Replica = 2
	w.create("d", o, w.v.EligibleHosts())
	w.settle(nil)
	return w
}

// split starts a split of d, as Master.splitDatabase does.
func (w *testCluster) split(vgroups int) (err error) {
	c := command.SplitDatabase{Name: "d", Vgroups: vgroups}
	if needed, _ := c.Check(w.v); needed {
		hosts, _ := w.facts.AvailableHosts(w.now, w.v)
		if c.Hosts, err = PlaceSplit(c, w.v, &w.facts, hosts); err != nil {
			return err
		}
	}
	return w.commit(c).Error()
}

func (w *testCluster) splitDB() meta.Database {
	db, _ := w.v.Database("d")
	return db
}

// runUntilPhase runs the master until the split of d reaches phase.
func (w *testCluster) runUntilPhase(phase meta.SplitPhase, crash func() bool) {
	w.t.Helper()
	for n := 0; w.splitDB().Split.Phase != phase; n++ {
		if w.rounds(1, crash); n == maxRounds {
			w.t.Fatalf("the split is never %s:\n%s", phase, w)
		}
	}
}

func sealedPair(t *testing.T) *testCluster {
	w := pairToSplit(t)
	if err := w.split(4); err != nil {
		t.Fatal(err)
	}
	w.runUntilPhase(meta.Sealed, nil)
	return w
}

// A split completes although the master changes before random steps and a host is temporarily
// offline.
func TestSplitAcrossMasterChanges(t *testing.T) {
	for _, seed := range sample.Of(t, 0, 24) {
		rng, w := rand.New(rand.NewPCG(seed, 1)), pairToSplit(t)
		crash := func() bool { return rng.IntN(3) == 0 }
		if err := w.split(4); err != nil {
			t.Fatal(err)
		}
		w.rounds(int(seed/3), crash)
		if w.hosts[2].up = seed%3 == 0; !w.hosts[2].up {
			w.settle(crash)
			if w.splitDB().Split.Phase == meta.Sealed {
				t.Fatalf("seed %d: the database stays sealed while a host is offline", seed)
			}
			w.hosts[2].up = true
		}
		w.runUntilPhase(meta.NoSplit, crash)
		w.settle(crash)
		if db := w.splitDB(); len(db.Groups) != 4 || db.Options.Vgroups != 4 || len(w.v.Groups) != 5 || strings.Count(w.members(), ": 1 2 w\n") != 5 {
			t.Fatalf("seed %d: got %+v and\n%s", seed, db, w)
		}
	}
}

// If a seal ends without a switch, for any reason, hosts may lift it and a late switch is rejected.
func TestAbortedSealExpires(t *testing.T) {
	for name, event := range map[string]func(*testCluster){
		"a slow vgroup": func(w *testCluster) { w.vgroup(3).slow = true; w.rounds(4, nil) },
		"a host dies":   func(w *testCluster) { w.hosts[2].up = false; w.rounds(1, nil) },
		"drop and undrop": func(w *testCluster) {
			w.commit(command.DropDatabase{Name: "d", Grace: meta.Grace{Dropped: 1, Until: 2}})
			w.commit(command.UndropDatabase{Name: "d", Dropped: 1, As: "d"})
		},
		"kill":    func(w *testCluster) { w.commit(command.Kill{Number: WithRecordedTasks(w.v, w.now, nil)[0].ID}) },
		"recover": func(w *testCluster) { w.commit(recoverAlone(w.v, uuidA)) },
		"a disk fills": func(w *testCluster) {
			w.setFreeBytes(2, 100<<20)
			actions, _ := Next(w.now, w.v, &w.facts)
			w.act(actions[0])
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := sealedPair(t)
			round := w.splitDB().Split.Round
			if w.v.SealExpired(w.splitDB(), round) || w.v.SealExpired(w.splitDB(), round+1) {
				t.Fatal("the current seal, or one newer than the View, counts as expired")
			}
			event(w)
			w.commit(command.StepSplit{Name: "d", Round: round, To: meta.Switched})
			if db := w.splitDB(); !w.v.SealExpired(db, round) || !slices.Equal(db.Groups, []id.Group{2, 3}) || len(w.v.Vgroups("d")) != 2+len(db.Split.Groups) {
				t.Errorf("got %+v and\n%s", db, w)
			}
		})
	}
}

func (w *testCluster) setFreeBytes(n id.Host, bytes uint64) {
	h := w.facts.Hosts[n]
	h.Report.FreeBytes = bytes
	w.facts.Hosts[n] = h
}

func TestSplitContinuesWhileMembersChange(t *testing.T) {
	for replicas, c := range map[int]command.Command{1: command.AlterReplica{Name: "d", Replica: 1}, 2: command.DropDnode{Dnode: 2}, 3: command.AlterReplica{Name: "d", Replica: 3}} {
		w := sealedPair(t)
		w.commit(command.CreateDnode{EndPoint: "c:6030"})
		w.addHost(3, uuidC, "c:6030")
		w.commit(command.StepSplit{Name: "d", Round: w.splitDB().Split.Round, To: meta.Shipping})
		err := w.commit(c).Error()
		w.runUntilPhase(meta.NoSplit, nil)
		w.settle(nil)
		if got := w.v.Vgroups("d"); err != nil || len(got) != 4 || slices.ContainsFunc(got, func(g meta.Group) bool { return len(g.DataMembers()) != replicas }) {
			t.Errorf("%+v: got %v and\n%s", c, err, w)
		}
	}
}

// A definition that arrives during the seal, or from a stale host, starts in the right new vgroup.
func TestDefinitionsAcrossTheSwitch(t *testing.T) {
	w := sealedPair(t)
	next := w.splitDB().Split.Groups
	for n := 0; len(w.v.Refused) < 2; n++ {
		if name := fmt.Sprint("t", n); meta.Shard(name, 4) >= 2 {
			w.tables(next[meta.Shard(name, 4)])[name] = "plain"
			w.commit(command.Define{Database: "d", Table: name, Text: meta.SQL("create " + name), First: meta.Shard(name, 2)})
			w.settle(nil) // applyDefinition fails the test if another vgroup is first
		}
	}
	if n := len(w.tables(2)) + len(w.tables(3)); n > 0 {
		t.Errorf("sealed vgroups got %d definitions", n)
	}
}

func TestSplitIsRefused(t *testing.T) {
	w := pairToSplit(t)
	want := func(vgroups int, text string) {
		t.Helper()
		if got := fmt.Sprint(w.split(vgroups)); !strings.Contains(got, text) {
			t.Errorf("VGROUPS %d: got %s, want %s", vgroups, got, text)
		}
	}
	want(1, "want a multiple of the 2")
	want(5, "want a multiple of the 2")
	w.setFreeBytes(2, 2<<30)
	w.facts.Hosts[1].Report.Groups[1].Bytes = 1 << 30
	want(4, "dnode 2 needs 2432 MiB")
	w.hosts[2].up = false
	w.settle(nil)
	want(4, "dnode 2 is not ready")
	w.hosts[2].up = true
	w.reconcile()
	want(4, "<nil>")
	want(4, "<nil>")
	want(8, "being split into 4")
	w.runUntilPhase(meta.Switched, nil)
	if w.commit(command.Kill{Number: w.splitDB().Split.Epoch}).Err == nil {
		t.Error("the split was cancelled after the switch")
	}
	w.now = w.now.Add(supersededRetention - 2*time.Second)
	w.rounds(1, nil)
	want(8, "has just been split")
}

// New vgroups that were created without the arbitrator do not take over until it is a voter.
func TestSwitchWaitsForTheArbitrator(t *testing.T) {
	w := pairToSplit(t)
	w.arb.up = false
	if err := w.split(4); err != nil {
		t.Fatal(err)
	}
	for range 20 {
		w.now = w.now.Add(time.Second)
		w.rounds(1, nil)
	}
	if phase := w.splitDB().Split.Phase; phase != meta.Shipping {
		t.Fatalf("without the arbitrator the split is %s:\n%s", phase, w)
	}
	w.arb.up = true
	w.runUntilPhase(meta.NoSplit, nil)
}

// The old vgroups are not dropped while a new one has no leader, because they may hold the only
// remaining data.
func TestOldVgroupsOutliveLostSuccessors(t *testing.T) {
	w := sealedPair(t)
	w.runUntilPhase(meta.Switched, nil)
	for _, h := range w.hosts {
		delete(h.held, w.splitDB().Groups[0])
	}
	if w.runFor(10 * time.Minute); w.splitDB().Split.Phase != meta.Switched {
		t.Errorf("the old vgroups are gone:\n%s", w)
	}
}

func TestOldVgroupsOutliveQueries(t *testing.T) {
	for name, end := range map[string]func(*testCluster){
		"the query ends": func(w *testCluster) { w.hosts[2].pinned = nil },
		"its time is up": func(w *testCluster) { w.runFor(maxPinnedRetention) },
	} {
		w := sealedPair(t)
		w.runUntilPhase(meta.Switched, nil)
		w.hosts[2].pinned = []uint64{w.splitDB().Split.Epoch}
		if w.runFor(10 * time.Minute); w.splitDB().Split.Phase != meta.Switched {
			t.Fatalf("the old vgroups are gone:\n%s", w)
		}
		end(w)
		if w.runFor(time.Minute); w.splitDB().Split.Phase != meta.NoSplit {
			t.Errorf("%s, but the old vgroups remain:\n%s", name, w)
		}
	}
}

// New vgroups that were created in one site do not take over until the other site has a copy.
func TestSwitchWaitsForBothSites(t *testing.T) {
	w := newSites(t, "aabb", 2)
	if err := w.split(16); err != nil {
		t.Fatal(err)
	}
	w.setSiteUp("b", false)
	w.rounds(20, nil)
	w.setSiteUp("b", true)
	w.rounds(1, nil)
	if why := (&planner{now: w.now, view: w.v, facts: &w.facts}).switchBlocker(w.splitDB()); !strings.Contains(why, "site b") {
		t.Errorf("the switch waits for %q, want site b", why)
	}
	w.runUntilPhase(meta.Switched, nil)
	for _, g := range w.v.Vgroups("d") {
		if w.v.UnevenAcrossSites(g) {
			t.Fatalf("vgroup %d serves from one site:\n%s", g.ID, w)
		}
	}
}
