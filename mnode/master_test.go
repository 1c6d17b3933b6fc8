package mnode

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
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
	return meta.Result{}, nil
}

func (o *flakyExecutor) Linked(id.UUID) bool { return true }

// A failed action is retried after retryDelay, even if no other event wakes the master.
func TestFailedActionIsRetried(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m := openTest(t, dir)
		applyAll(t, m, 2, command.BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash},
			command.CreateDnode{EndPoint: "b:6030"}, command.DropDnode{Dnode: 2})
		out := &flakyExecutor{}
		cfg := MasterConfig{Self: uuidA, Settings: oneMnode, Interval: time.Hour}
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

func (o *wipedArbitratorExecutor) ProbeArbitrator(_ context.Context, endPoint string) (plan.ArbitratorResponse, error) {
	o.asked++
	return plan.ArbitratorResponse{EndPoint: endPoint, UUID: uuidC, At: time.Now()}, nil
}

// A single host does not contact the arbitrator, unless it is the survivor of a recovery.
func TestSurvivorProbesArbitrator(t *testing.T) {
	for _, survivor := range []bool{false, true} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			m := openTest(t, dir)
			applyAll(t, m, 2, command.BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash, Arbitrator: "w:6042", Witness: uuidW})
			out := &wipedArbitratorExecutor{}
			s := NewMaster(MasterConfig{Self: uuidA, Settings: oneMnode, Interval: time.Second, Recovered: survivor}, m, out, slog.New(slog.DiscardHandler))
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
		applyAll(t, m, 2, command.BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash},
			command.CreateDnode{EndPoint: "b:6030"}, command.AdmitDnode{EndPoint: "b:6030", UUID: uuidB, Vouched: true})
		m.LeaderChanged(2, uuidA, true)
		s := NewMaster(MasterConfig{Self: uuidA, Settings: oneMnode, Interval: time.Second}, m, &flakyExecutor{}, slog.New(slog.DiscardHandler))
		report := func(n id.Host, u id.UUID, endPoint string) string {
			a, err := s.Report(plan.Report{Dnode: n, UUID: u, EndPoint: endPoint, Seen: m.View().Index})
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
	for _, c := range []command.Command{
		command.Define{Database: "demo", Table: "st", Text: "CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (x INT)"},
		onFirstDnode("next", ""),
	} {
		m := openTest(t, t.TempDir())
		applyAll(t, m, 2, command.BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash, Level: level.Newest},
			onFirstDnode("demo", ""))
		m.LeaderChanged(2, uuidA, true)
		s := NewMaster(MasterConfig{Self: uuidA, Settings: oneMnode, Interval: time.Second}, m, &deposingExecutor{m: m}, slog.New(slog.DiscardHandler))
		if _, err := s.Report(plan.Report{Dnode: 1, UUID: uuidA, EndPoint: "a:6030", Level: level.Newest}); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Exec(t.Context(), meta.Request{Boot: 1, Seq: 1}, c); !errors.Is(err, consensus.ErrUnknownOutcome) {
			t.Errorf("%T: got %v, want ErrUnknownOutcome", c, err)
		}
	}
}

// readableExecutor is a flakyExecutor whose reads succeed.
type readableExecutor struct{ flakyExecutor }

func (*readableExecutor) Read(context.Context, id.Group) error { return nil }

// A command above the cluster's feature level is not proposed, and a host below that level is not
// admitted.
func TestFeatureLevelIsEnforced(t *testing.T) {
	m := openTest(t, t.TempDir())
	applyAll(t, m, 2, command.BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash}, command.CreateDnode{EndPoint: "b:6030"})
	m.LeaderChanged(2, uuidA, true)
	out := &readableExecutor{}
	log := new(bytes.Buffer)
	s := NewMaster(MasterConfig{Self: uuidA, Settings: oneMnode, Interval: time.Second}, m, out, slog.New(slog.NewTextHandler(log, nil)))
	s.requiredLevel = func(command.Command) level.Level { return level.Newest }
	exec := func() meta.Result {
		r, _ := s.Exec(t.Context(), meta.Request{}, command.DropUser{Name: "u"}) // the executor's error is irrelevant here
		return r
	}
	if r := exec(); !errors.Is(r.Error(), &meta.Error{Code: errcode.Conflict}) || len(out.proposed) > 0 {
		t.Errorf("at level 0: got %v and %d proposals, want a refusal", r.Error(), len(out.proposed))
	}
	if got := command.RequiredLevel(command.SetLevel{Level: level.Newest}); got != level.None {
		t.Errorf("SetLevel requires level %d, so the level could never be raised", got)
	}
	applyAll(t, m, 4, command.SetLevel{Level: level.Newest})
	if exec(); len(out.proposed) != 1 {
		t.Error("the level has risen, and the command is not proposed")
	}
	if _, _, err := s.Join(t.Context(), "b:6030", uuidB, true, level.None); !errors.Is(err, &meta.Error{Code: errcode.NotAdmitted}) {
		t.Errorf("join with an older binary: got %v, want a refusal", err)
	}
	report := plan.Report{Dnode: 1, UUID: uuidA, EndPoint: "a:6030"}
	if _, err := s.Report(report); !errors.Is(err, &meta.Error{Code: errcode.NotAdmitted}) {
		t.Errorf("report with an older binary: got %v, want a refusal", err)
	}
	if r := s.DnodeProblems(); len(r) == 0 || r[0].Reason != plan.OutdatedBinaryReason {
		t.Errorf("got the problems %+v, want an outdated binary", r)
	}
	report.Level = level.Newest
	if _, err := s.Report(report); err != nil || len(s.DnodeProblems()) > 0 && s.DnodeProblems()[0].Dnode == 1 {
		t.Errorf("after the upgrade: got %v and %+v", err, s.DnodeProblems())
	}
	if n := strings.Count(log.String(), plan.OutdatedBinaryReason); n != 2 {
		t.Errorf("the log names %d hosts, want each of 2 once:\n%s", n, log)
	}
}

func (*flakyExecutor) EncodeView(v *meta.View) ([]byte, error) { return meta.EncodeView(v) }

func oneMnode() Settings { return Settings{NumOfMnodes: 1} }
