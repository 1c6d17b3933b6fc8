package plan

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// withStoredDelete returns a cluster with the vgroups 2 and 3, and a DELETE that none has received.
func withStoredDelete(t *testing.T) (*testCluster, meta.Definition) {
	w, o := newTestCluster(t, true), meta.DefaultOptions()
	o.Vgroups = 2
	w.create("d", o, w.v.EligibleHosts())
	w.settle(func() bool { return false })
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
	d.ID = 0 // as after tnode recover
	db, _ := w.v.Database("d")
	w.facts.DefinitionResults = map[DefinitionStep]*meta.Error{{d.Number, 2}: nil, {d.Number, 3}: meta.Errorf(0x070B, "no memory")}
	p := &planner{now: w.now, view: w.v, facts: &w.facts}
	p.planDelete(d, db)
	w.commit(p.actions[0].(Propose).Command)
	if _, refusal := w.v.DefinitionState(d.Number); refusal == nil || refusal.Code != errcode.Killed {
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

func TestLongWaitNeedsRepeatedCrashes(t *testing.T) {
	for crashes, wantExpired := range map[int]bool{1: true, 2: false} {
		w, d := withStoredDelete(t)
		w.commit(command.BeginAttempt{Job: d.ID, Attempt: meta.Attempt{Dnode: 1, Boot: 1}})
		w.v.Jobs[0].Crashes = crashes
		p := &planner{now: w.now.Add(2 * restartTimeout), view: w.v, facts: &w.facts}
		p.expireAttempts()
		if expired := len(p.actions) > 0; expired != wantExpired {
			t.Errorf("after %d crashes: got %v", crashes, p.actions)
		}
	}
}

func TestParkedPipeResumesWithBackoff(t *testing.T) {
	w, _ := withStoredDelete(t)
	w.v.Pipes = []meta.Pipe{{Name: "without a job", Number: 1, Sink: meta.PipeSink{URLs: []string{"http://sink:6041"}}}}
	w.settle(func() bool { return false })
	job := w.v.Pipes[0].Job
	after := func(d time.Duration) meta.Job {
		p := &planner{now: w.v.Job(job).Changed.Add(d), view: w.v, facts: &w.facts}
		p.retryJobs()
		for _, a := range p.actions {
			w.commit(a.(Propose).Command)
		}
		return w.v.Job(job)
	}
	for crashes := range 12 {
		w.commit(command.BeginAttempt{Job: job})
		w.commit(command.EndAttempt{Job: job, End: command.Crashed})
		delay := min(15*time.Second<<crashes, time.Hour)
		if after(delay-1).Parked == "" || after(delay).Parked != "" {
			t.Fatalf("not parked for %s: %+v", delay, w.v.Jobs)
		}
	}
	if after(probationPeriod-1).Crashes == 0 || after(probationPeriod).Crashes != 0 {
		t.Errorf("the probation did not end on time: %+v", w.v.Jobs)
	}
}

func TestParkedSchemaChangeIsNotSent(t *testing.T) {
	w, d := withStoredDelete(t)
	w.v.Definitions[0].Delete = meta.EvalTime{}
	w.commit(command.BeginAttempt{Job: d.ID})
	w.commit(command.EndAttempt{Job: d.ID, End: command.Crashed})
	p := &planner{now: w.now, view: w.v, facts: &w.facts}
	if p.planDefinitions(); len(p.actions) > 0 {
		t.Errorf("got %+v", p.actions)
	}
}
