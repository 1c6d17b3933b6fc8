package mnode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// flakyExecutor is an Executor whose first proposal fails. It implements only the methods that a
// cluster of one host needs.
type flakyExecutor struct {
	Executor
	proposed []time.Time
}

func (o *flakyExecutor) Propose(context.Context, id.Group, []byte) (any, error) {
	o.proposed = append(o.proposed, time.Now())
	if len(o.proposed) == 1 {
		return nil, errors.New("not this time")
	}
	return Result{}, nil
}

func (o *flakyExecutor) Linked(id.UUID) bool { return true }

// A failed action is retried after retryDelay, even if no other event wakes the master.
func TestFailedActionIsRetried(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m := openTest(t, dir)
		applyAll(t, m, 2, BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash},
			CreateDnode{EndPoint: "b:6030"}, DropDnode{Dnode: 2})
		out := &flakyExecutor{}
		cfg := MasterConfig{Self: uuidA, NumOfMnodes: 1, Interval: time.Hour}
		s := NewMaster(cfg, m, out, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_ = s.Run(ctx)
		}()
		m.LeaderChanged(2, uuidA, true)
		time.Sleep(2 * retryDelay)
		cancel()
		<-ended
		if len(out.proposed) < 2 {
			t.Fatalf("RemoveDnode was proposed %d times, want again after %v", len(out.proposed), retryDelay)
		}
		if waited := out.proposed[1].Sub(out.proposed[0]); waited != retryDelay {
			t.Errorf("tried again after %v, want %v", waited, retryDelay)
		}
	})
}

// wipedArbitratorExecutor is an Executor that has no connections. Its arbitrator responds with a
// different UUID than the recorded one.
type wipedArbitratorExecutor struct {
	flakyExecutor
	asked int
}

func (o *wipedArbitratorExecutor) Linked(id.UUID) bool { return false }

func (o *wipedArbitratorExecutor) ProbeArbitrator(context.Context, string) (id.UUID, error) {
	o.asked++
	return uuidC, nil
}

// A single host does not contact the arbitrator, unless it is the survivor of a recovery.
func TestSurvivorProbesArbitrator(t *testing.T) {
	for _, survivor := range []bool{false, true} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			m := openTest(t, dir)
			applyAll(t, m, 2, BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash, Arbitrator: "w:6042", Witness: uuidW})
			out := &wipedArbitratorExecutor{}
			s := NewMaster(MasterConfig{Self: uuidA, NumOfMnodes: 1, Interval: time.Second, Survivor: survivor}, m, out, slog.New(slog.DiscardHandler))
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				_ = s.Run(ctx)
			}()
			m.LeaderChanged(2, uuidA, true)
			time.Sleep(5 * time.Second)
			cancel()
			<-ended
			if asked := out.asked > 0; asked != survivor || asked && s.Facts().Arbitrator.UUID != uuidC {
				t.Errorf("survivor: %t; probed %d times, and recorded arbitrator %s", survivor, out.asked, s.Facts().Arbitrator.UUID.Short())
			}
		})
	}
}

// A host that claims the end point of another member is not ready until that member has moved.
func TestTwoHostsAtOneEndPoint(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m := openTest(t, dir)
		applyAll(t, m, 2, BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash},
			CreateDnode{EndPoint: "b:6030"}, AdmitDnode{EndPoint: "b:6030", UUID: uuidB, Vouched: true})
		m.LeaderChanged(2, uuidA, true)
		s := NewMaster(MasterConfig{Self: uuidA, NumOfMnodes: 1, Interval: time.Second}, m, &flakyExecutor{}, slog.New(slog.DiscardHandler))
		report := func(n id.Host, u id.UUID, endPoint string) string {
			a, err := s.Report(Report{Dnode: n, UUID: u, EndPoint: endPoint, Seen: m.View().Index})
			if err != nil {
				t.Fatal(err)
			}
			return a.Reason
		}
		if got := report(1, uuidA, "a:6030"); got != "" {
			t.Errorf("sole host at the end point: got %q, want no reason", got)
		}
		if got, want := report(2, uuidB, "a:6030"), "fqdn and serverPort give the endpoint a:6030, which belongs to dnode 1"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		report(1, uuidA, "a2:6030")
		if got := report(2, uuidB, "a:6030"); got != "" {
			t.Errorf("after the other host moved: got %q, want no reason", got)
		}
	})
}

// After the arbitrator is changed, the last response of the former one must not be attributed to
// the new end point.
func TestResponseOfFormerArbitratorIsIgnored(t *testing.T) {
	w := newTestCluster(t, true)
	w.settle(nil)
	w.commit(SetArbitrator{EndPoint: "w2:6042", UUID: id.UUID{0xe2}, Configured: "w:6042"})
	actions, _ := Plan(w.now, w.v, &w.facts)
	if len(actions) > 0 {
		t.Errorf("got the actions %+v, want none", actions)
	}
}

// Dropped databases must not leak memory in a long-lived master.
func TestObsoleteFactsArePruned(t *testing.T) {
	w := newTestCluster(t, true)
	w.commit(CreateDnode{EndPoint: "b:6030"})
	w.addHost(2, uuidB, "b:6030")
	w.settle(nil)
	o := DefaultOptions()
	o.Replica = 2
	for range 5 {
		w.create("demo", o, w.v.eligibleHosts())
		w.settle(nil)
		w.commit(DropDatabase{Name: "demo"})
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

// Failed actions must not leak memory in a long-lived master.
func TestMasterPrunesPastActions(t *testing.T) {
	s := &Master{running: map[string]bool{}, retry: map[string]time.Time{}, failed: map[string]actionFailure{}, log: slog.New(slog.DiscardHandler)}
	synctest.Test(t, func(t *testing.T) {
		for i := range 100 * maxActions {
			s.finishAction(actionResult{key: fmt.Sprint(i), err: errors.New("not this time")})
			time.Sleep(retryDelay)
		}
	})
	if n := len(s.retry) + len(s.failed); n > 10*maxActions {
		t.Errorf("%d entries for past actions were not pruned", n)
	}
}

// deposingExecutor is an Executor that loses leadership right after it applies a proposal.
type deposingExecutor struct {
	flakyExecutor
	m *Mnode
}

func (o *deposingExecutor) Propose(_ context.Context, _ id.Group, data []byte) (any, error) {
	results, err := o.m.Apply([]consensus.Entry{{Index: o.m.Applied() + 1, Term: 2, Data: data}})
	o.m.LeaderChanged(3, id.UUID{}, false)
	return results[0], err
}

// The next master completes a statement that is in the log. A master that loses leadership after
// proposing it must therefore report an unknown outcome, not a failure.
func TestLeaderLossAfterProposeIsUnknownOutcome(t *testing.T) {
	for _, c := range []Command{
		Define{Database: "demo", Table: "st", Text: "CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (x INT)"},
		onFirstDnode("next", ""),
	} {
		m := openTest(t, t.TempDir())
		applyAll(t, m, 2, BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash, Level: level.Newest},
			onFirstDnode("demo", ""))
		m.LeaderChanged(2, uuidA, true)
		s := NewMaster(MasterConfig{Self: uuidA, NumOfMnodes: 1, Interval: time.Second}, m, &deposingExecutor{m: m}, slog.New(slog.DiscardHandler))
		if _, err := s.Report(Report{Dnode: 1, UUID: uuidA, EndPoint: "a:6030", Level: level.Newest}); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Exec(t.Context(), Request{Boot: 1, Seq: 1}, c); !errors.Is(err, consensus.ErrUnknownOutcome) {
			t.Errorf("%T: got %v, want ErrUnknownOutcome", c, err)
		}
	}
}
