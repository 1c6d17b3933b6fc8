package plan

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// newPairWithSpare returns a running pair to which a spare was added, one host at a time.
func newPairWithSpare(t *testing.T) (w *testCluster, first, spare *testArbitrator) {
	w = newTestCluster(t, true)
	w.commit(command.CreateDnode{EndPoint: "b:6030"})
	w.addHost(2, uuidB, "b:6030")
	o := meta.DefaultOptions()
	o.Replica = 2
	w.create("demo", o, w.v.EligibleHosts())
	spare = &testArbitrator{uuid: id.UUID{0xe2}, up: true, records: map[Enrollment]bool{}}
	w.arbs["w2:6042"] = spare
	for n := range id.Host(2) {
		w.hosts[n+1].config = "w2:6042,w:6042" // the order does not displace the current one
		w.planFor(15 * time.Second)
	}
	w.checkActive(w.arbs["w:6042"])
	return w, w.arb, spare
}

// planFor plans once a second, while the mnode has a quorum.
func (w *testCluster) planFor(d time.Duration) {
	for range d / time.Second {
		w.now = w.now.Add(time.Second)
		w.reconcile()
		if !w.quorum(w.rafts[id.Mnode]) {
			w.newMaster()
			continue
		}
		actions, _ := Next(w.now, w.v, &w.facts)
		for _, a := range actions {
			w.act(a)
		}
	}
}

// checkActive checks that only a votes, and that no other running arbitrator has a live record.
func (w *testCluster) checkActive(a *testArbitrator) {
	w.t.Helper()
	for _, g := range w.v.Groups {
		if m, _ := g.Witness(); len(g.Members) != 3 || m.UUID != a.uuid || m.Joining {
			w.t.Fatalf("want only arbitrator %s, got\n%s\nafter\n%s", a.uuid.Short(), w, w.log)
		}
	}
	for at, other := range w.arbs {
		for e, live := range other.records {
			if live && other.up && other != a {
				w.t.Fatalf("%s still has %+v after\n%s", at, e, w.log)
			}
		}
	}
}

func TestSpareTakesOver(t *testing.T) {
	w, first, spare := newPairWithSpare(t)
	for range 2 { // short outages do not add up
		first.up = false
		w.planFor(takeoverDelay - time.Second)
		first.up = true
		w.planFor(10 * time.Second)
		w.checkActive(first)
	}
	w.commit(command.DrainMachine{})
	first.up = false
	w.commit(command.DropDatabase{Name: "demo"}) // its records must be retired too
	w.planFor(takeoverDelay + 10*time.Second)
	w.checkActive(spare)
	if w.v.Drained(0) {
		t.Error("the spare has inherited the drain")
	}

	first.up = true
	w.planFor(2 * takeoverDelay)
	w.checkActive(spare)

	first.replaceKeyed(id.UUID{0xe3})
	w.hosts[2].cutOff = spare.uuid
	w.planFor(takeoverDelay + 10*time.Second)
	w.checkActive(first)
}

// A new setting that names only the spare's end point does not accept another directory there.
func TestUnknownSpareIsNotAdopted(t *testing.T) {
	w, first, spare := newPairWithSpare(t)
	spare.uuid, spare.records = id.UUID{0xe3}, map[Enrollment]bool{}
	w.hosts[1].config, w.hosts[2].config = "w2:6042", "w2:6042"
	w.planFor(15 * time.Second)
	w.checkActive(first)
	w.commit(w.facts.Probed["w2:6042"].Accept(w.v))
	w.planFor(15 * time.Second)
	w.checkActive(spare)
}

// The responses of an unknown directory do not hide the silence of the arbitrator.
func TestUnknownArbitratorIsSilent(t *testing.T) {
	w, first, _ := newPairWithSpare(t)
	first.uuid = id.UUID{0xe3}
	w.planFor(10 * time.Second)
	if !w.facts.arbitratorSilent(w.now, w.v, time.Time{}) {
		t.Error("the arbitrator counts as responding")
	}
}

func TestSpareWaits(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*testCluster, *testArbitrator)
		want  string
	}{
		"down":       {func(_ *testCluster, a *testArbitrator) { a.up = false }, "dnode 1 is not connected"},
		"one link":   {func(w *testCluster, a *testArbitrator) { w.hosts[2].cutOff = a.uuid }, "dnode 2 is not connected"},
		"two names":  {func(w *testCluster, _ *testArbitrator) { w.arbs["w2:6042"] = w.arb }, "dnode 1 is not connected"},
		"full":       {func(_ *testCluster, a *testArbitrator) { a.uuid, a.keyed, a.full = id.UUID{0xe3}, true, true }, "not confirmed a write"},
		"unknown":    {func(_ *testCluster, a *testArbitrator) { a.uuid = id.UUID{0xe3} }, "dnode 1 is not connected"},
		"no replica": {func(w *testCluster, _ *testArbitrator) { delete(w.hosts[1].held, 2); delete(w.hosts[2].held, 2) }, "group 2 is not in sync"},
	} {
		t.Run(name, func(t *testing.T) {
			w, first, spare := newPairWithSpare(t)
			c.fault(w, spare)
			w.hosts[1].cutOff = first.uuid
			w.planFor(2 * takeoverDelay)
			w.checkActive(first)
			if !strings.Contains(w.String(), c.want) {
				t.Errorf("want a task with %q, got\n%s", c.want, w)
			}
		})
	}
}

func TestHungArbitratorIsAnOutage(t *testing.T) {
	w, first, _ := newPairWithSpare(t)
	host := w.facts.Hosts[2]
	host.Report.Health.Links = map[id.UUID]core.LinkHealth{first.uuid: {Result: core.ProbeFailed}}
	w.facts.Hosts[2] = host
	if w.facts.trackOutage(w.now, w.v); w.facts.outage.since.IsZero() {
		t.Error("no outage has begun")
	}
}

// Machines fail and return at random steps of a takeover.
func TestTakeoverSurvivesFaults(t *testing.T) {
	for _, seed := range sample.Of(t, 0, 100) {
		rng := rand.New(rand.NewPCG(seed, 1))
		w, first, spare := newPairWithSpare(t)
		first.up = false
		w.planFor(takeoverDelay)
		for range 4 {
			w.planFor(time.Duration(rng.IntN(4)) * time.Second)
			up := []*bool{&first.up, &spare.up, &w.hosts[1].up, &w.hosts[2].up}[rng.IntN(4)]
			*up = !*up
			w.newMaster()
		}
		w.hosts[1].up, w.hosts[2].up, first.up = true, true, !spare.up
		survivor := map[bool]*testArbitrator{false: first, true: spare}[spare.up]
		w.planFor(2 * takeoverDelay)
		first.up, spare.up = true, true
		w.planFor(10 * time.Second)
		w.checkActive(survivor)
	}
}

// A spare that missed a rotation would reject the cluster when it is needed.
func TestSecretChangeWaitsForSpare(t *testing.T) {
	w, _, spare := newPairWithSpare(t)
	w.commit(command.ChangeSecret{Secret: peer.Secret{2}})
	for _, spare.up = range []bool{false, true} {
		w.planFor(5 * time.Second)
		if ended := w.v.Cluster.Former == (peer.Secret{}); ended != spare.up {
			t.Errorf("spare up: %v, rotation ended: %v", spare.up, ended)
		}
	}
}
