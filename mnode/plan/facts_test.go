package plan

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// The View has the times of earlier masters. One whose clock was ahead of this master's must not
// keep a dead arbitrator from counting as silent, or no database could be created without it.
func TestArbitratorSilenceIgnoresFutureTimes(t *testing.T) {
	began := time.Date(2026, 12, 26, 0, 0, 0, 0, time.UTC)
	now, f := began.Add(time.Minute), Facts{MasterSince: began, Interval: time.Second}
	for _, c := range []struct {
		name          string
		since, needed time.Time
		want          bool
	}{
		{"needed long ago", began, began, true},
		{"needed just now", began, now, false},
		{"needed while the plan was being made", began, now.Add(time.Millisecond), false},
		{"set just now", now, began, false},
		{"set by a clock that was ahead", now.Add(9 * time.Hour), began, true},
		{"needed by a clock that was ahead", began, now.Add(9 * time.Hour), true},
	} {
		if got := f.arbitratorSilent(now, &meta.View{Arbitrator: meta.Arbitrator{EndPoint: "w:6042", Since: c.since}}, c.needed); got != c.want {
			t.Errorf("%s: silent = %v, want %v", c.name, got, c.want)
		}
	}
}

// After the arbitrator is changed, the last response of the former one must not be attributed to
// the new end point.
func TestResponseOfFormerArbitratorIsIgnored(t *testing.T) {
	w := newTestCluster(t, true)
	w.settle(nil)
	w.commit(command.SetArbitrator{EndPoint: "w2:6042", UUID: id.UUID{0xe2}, Configured: "w:6042"})
	actions, _ := Next(w.now, w.v, &w.facts)
	if len(actions) > 0 {
		t.Errorf("got the actions %+v, want none", actions)
	}
}

// Dropped databases must not leak memory in a long-lived master.
func TestObsoleteFactsArePruned(t *testing.T) {
	w := newTestCluster(t, true)
	w.commit(command.CreateDnode{EndPoint: "b:6030"})
	w.addHost(2, uuidB, "b:6030")
	w.settle(nil)
	o := meta.DefaultOptions()
	o.Replica = 2
	for range 5 {
		w.create("demo", o, w.v.EligibleHosts())
		w.settle(nil)
		w.commit(command.DropDatabase{Name: "demo"})
		w.settle(nil)
	}
	w.facts.Hosts[9] = ReceivedReport{At: w.now}
	w.reconcile()
	for e := range w.facts.Enrolled {
		if e.Group != id.Mnode {
			t.Errorf("enrollment %+v of a removed group was not pruned", e)
		}
	}
	if n := len(w.facts.Retired); n > 0 {
		t.Errorf("%d retired replicas of removed groups were not pruned", n)
	}
	if n := len(w.facts.Hosts); n != 2 {
		t.Errorf("reports of %d hosts are kept, want 2", n)
	}
}
