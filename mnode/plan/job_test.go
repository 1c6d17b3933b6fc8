package plan

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// withStoredDelete returns a cluster with the vgroups 2 and 3, and a DELETE that none has received.
func withStoredDelete(t *testing.T) (*testCluster, meta.Definition) {
	w, o := newTestCluster(t, true), meta.DefaultOptions()
	o.Vgroups = 2
	w.create("d", o, w.v.EligibleHosts())
	w.settle(func() bool { return false })
	w.v.Level = level.Second
	w.commit(command.Define{Database: "d", Table: "s", Text: "delete d.s", Delete: meta.EvalTime{Now: 1}})
	return w, w.v.Definitions[0]
}

func TestDeleteFailsIfAnyVgroupRefuses(t *testing.T) {
	for _, refusing := range [][]id.Group{{2}, {3}, {2, 3}} {
		w, d := withStoredDelete(t)
		for _, g := range refusing {
			w.vgroup(g).done[d.Number] = meta.Errorf(0x070B, "no memory")
		}
		w.settle(func() bool { return false })
		if _, refusal := w.v.DefinitionState(d.Number); refusal == nil || w.v.Job(d.ID).Parked == "" {
			t.Errorf("refused by %v: got %v and %+v, want an error and a parked job", refusing, refusal, w.v.Jobs)
		}
	}
}

func TestIncompleteDeleteWithoutAJobCountsAsKilled(t *testing.T) {
	w, d := withStoredDelete(t)
	w.v.Definitions[0].ID = 0 // as before level.Second
	w.vgroup(3).done[d.Number] = meta.Errorf(0x070B, "no memory")
	w.settle(func() bool { return false })
	if _, refusal := w.v.DefinitionState(d.Number); refusal == nil || refusal.Code != meta.CodeKilled {
		t.Errorf("got %v", refusal)
	}
}

func TestAttemptOfASilentHostExpires(t *testing.T) {
	w, d := withStoredDelete(t)
	w.commit(command.BeginAttempt{Job: d.ID, Attempt: meta.Attempt{Dnode: 1, Boot: 1}})
	for _, silence := range []time.Duration{restartTimeout / 2, 2 * restartTimeout} {
		p := &planner{now: w.now.Add(silence), view: w.v, facts: &w.facts}
		p.expireAttempts()
		for _, a := range p.actions {
			w.commit(a.(Propose).Command)
		}
		r := w.commit(command.BeginAttempt{Job: d.ID, Attempt: meta.Attempt{Dnode: 2, Boot: 2}})
		if began := r.Err == nil; began != (silence > restartTimeout) {
			t.Errorf("another host after %s: %v", silence, r.Error())
		}
	}
}
