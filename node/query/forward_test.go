package query

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// leaderlessGroup is a group whose only reachable replica is on this host. That replica loses
// its leadership, and there is no other leader.
type leaderlessGroup struct {
	Cluster
	v          *vnode.Vnode
	n          id.Index
	applyLimit id.Index // number of entries that are applied
	proposeErr error    // error for later entries; nil means an unknown outcome
}

func (l *leaderlessGroup) Vnode(id.Group) (*vnode.Vnode, bool) { return l.v, true }

func (l *leaderlessGroup) Forward(_ context.Context, g id.Group, _ string, _ []byte) ([]byte, error) {
	return nil, &outcome.NoMasterError{Group: g, Err: &consensus.NotLeaderError{Group: g}}
}

// Propose applies the first applyLimit entries and fails for all later ones.
func (l *leaderlessGroup) Propose(_ context.Context, _ id.Group, data []byte) (any, error) {
	if l.n++; l.n > l.applyLimit {
		return nil, cmp.Or(l.proposeErr, consensus.ErrUnknownOutcome)
	}
	results, err := l.v.Apply([]consensus.Entry{{Index: l.n, Term: 1, Data: data}})
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

func (l *leaderlessGroup) Read(context.Context, id.Group) error { return nil }

// open creates the group's replica with a table t.
func (l *leaderlessGroup) open(t *testing.T) {
	t.Helper()
	var err error
	l.v, err = vnode.Open(vnode.Config{Dir: t.TempDir(), Group: 2, Cluster: 7}, 0, l, time.Now, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { _ = l.v.Run(t.Context()) })
	t.Cleanup(func() {
		if err := l.v.Close(); err != nil {
			t.Error(err)
		}
		running.Wait()
	})
	l.v.LeaderChanged(1, id.UUID{1}, true)
	create := op.CreateTable{Name: "t", Columns: []col.Column{column("ts", col.TypeTimestamp), column("v", col.TypeDouble)}}
	if _, err := l.v.Write(t.Context(), op.Statement{ID: op.StatementID{Boot: 1, Seq: 1}, Op: create}); err != nil {
		t.Fatal(err)
	}
}

// A write that may be in the coordinator's own log has an unknown outcome, even if forwarding
// it reaches no other host.
func TestLocalUnknownOutcomeIsReported(t *testing.T) {
	l := &leaderlessGroup{applyLimit: 1}
	l.open(t)
	view := &meta.View{Users: []meta.User{{Name: "root", Super: true}}, Databases: []meta.Database{{Name: "d", Ready: true, Groups: []id.Group{2}}}}
	e := newEngine(Config{Boot: 2}, &isolatedHost{leaderlessGroup: l, view: view}, slog.New(slog.DiscardHandler))
	_, err := e.Run(t.Context(), access.Session{User: "root"}, []byte("INSERT INTO d.t VALUES (NOW, 1)"))
	if !errors.Is(err, consensus.ErrUnknownOutcome) {
		t.Errorf("got %v, want an unknown outcome", err)
	}
}

// silentLeader is a host whose forwarded requests get no response.
type silentLeader struct {
	*isolatedHost
	err error
}

func (*silentLeader) Vnode(id.Group) (*vnode.Vnode, bool) { return nil, false }

func (s *silentLeader) Forward(context.Context, id.Group, string, []byte) ([]byte, error) {
	return nil, s.err
}

func TestFailedReadHasNoUnknownOutcome(t *testing.T) {
	view := &meta.View{Users: []meta.User{{Name: "root", Super: true}}, Databases: []meta.Database{{Name: "d", Ready: true, Groups: []id.Group{2}}}}
	for cause, want := range map[error]string{
		consensus.ErrUnknownOutcome: "no response from another host",
		&outcome.NoMasterError{Group: 2, WaitingFor: "dnode 2", Err: consensus.ErrUnknownOutcome}: "is waiting for dnode 2",
	} {
		host := &silentLeader{&isolatedHost{leaderlessGroup: &leaderlessGroup{}, view: view}, cause}
		e := newEngine(Config{Boot: 2}, host, slog.New(slog.DiscardHandler))
		for _, statement := range []string{"SELECT * FROM d.t", "SELECT * FROM `d*`.t", "DESCRIBE d.t", "SHOW d.TABLES"} {
			_, err := e.Run(t.Context(), access.Session{User: "root"}, []byte(statement))
			if outcome.Of(err) != outcome.Elsewhere || !strings.Contains(outcome.Coded(err).Text, want) {
				t.Errorf("%s: got %v, want %q", statement, outcome.Coded(err), want)
			}
		}
	}
}

// A DROP TABLE that is retried under the same id reports the table as found. A statement with
// another id does not.
func TestRetriedDropFindsTable(t *testing.T) {
	l := &leaderlessGroup{applyLimit: 9}
	l.open(t)
	drop := &sql.DropTable{Tables: []sql.DroppedTable{{Table: sql.TableName{Name: "t"}}}}
	for i, want := range []int{1, 1, 0} {
		stmtID := op.StatementID{Boot: 2, Seq: 1 + uint64(i)/2}
		d := &vgroupDDL{v: l.v, db: meta.Database{Name: "d", Groups: []id.Group{2}}, r: &route.Request{Group: 2, ID: stmtID}}
		p, err := d.drop(t.Context(), drop)
		if err != nil || p.Rows != want {
			t.Errorf("try %d: found %d tables, %v, want %d", i+1, p.Rows, err, want)
		}
	}
}

// A group drops the first of two tables and is then busy. The error must not claim that
// nothing was executed.
func TestPartialDropIsUnknownOutcome(t *testing.T) {
	l := &leaderlessGroup{applyLimit: 3, proposeErr: consensus.ErrBusy}
	l.open(t)
	other := op.CreateTable{Name: "u", Columns: []col.Column{column("ts", col.TypeTimestamp), column("v", col.TypeDouble)}}
	if _, err := l.v.Write(t.Context(), op.Statement{ID: op.StatementID{Boot: 1, Seq: 2}, Op: other}); err != nil {
		t.Fatal(err)
	}
	drop := &sql.DropTable{Tables: []sql.DroppedTable{{Table: sql.TableName{Name: "t"}}, {Table: sql.TableName{Name: "u"}}}}
	for _, want := range []bool{true, false} { // the second statement names only u, which is not dropped
		d := &vgroupDDL{v: l.v, db: meta.Database{Name: "d", Groups: []id.Group{2}}, r: &route.Request{Group: 2, ID: op.StatementID{Boot: 2, Seq: 1}}}
		if !want {
			drop.Tables = drop.Tables[1:]
		}
		if _, err := d.drop(t.Context(), drop); err == nil || outcome.MayHaveTakenEffect(err) != want {
			t.Errorf("%d tables: %v; may be done: %v, want %v", len(drop.Tables), err, !want, want)
		}
	}
}

// A write that succeeds in one of two groups has an unknown outcome if the other is unavailable.
func TestPartialWriteError(t *testing.T) {
	noMaster := &outcome.NoMasterError{Group: 3, Err: &consensus.NotLeaderError{Group: 3}}
	change, query := &route.Request{ID: op.StatementID{Boot: 1, Seq: 1}}, &route.Request{}
	for _, c := range []struct {
		name    string
		r       *route.Request
		answers []*route.Part
		other   error
		unknown bool
	}{
		{"partial write, other group has no leader", change, []*route.Part{{}, nil}, noMaster, true},
		{"partial write, other group is busy", change, []*route.Part{{}, nil}, consensus.ErrBusy, true},
		{"partial write, other group rejects it", change, []*route.Part{{}, nil}, fault.ErrTableExists, false},
		{"write that failed in both groups", change, []*route.Part{nil, nil}, noMaster, false},
		{"a query", query, []*route.Part{{}, nil}, noMaster, false},
	} {
		if got := outcome.MayHaveTakenEffect(partialWriteError(c.r, c.answers, c.other)); got != c.unknown {
			t.Errorf("%s: unknown is %v, want %v", c.name, got, c.unknown)
		}
	}
}

// A forwarded query that is aborted while it waits for memory returns the out-of-memory error,
// like one that is aborted to free memory for other queries.
func TestForwardedQueryOutOfMemory(t *testing.T) {
	const total = 8 << 20
	s, e := newHostPair(t, total, 20_000)
	others, err := e.memory.Begin(t.Context(), "another", total-2*memory.InitialShareBytes, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer others.Release()
	answer, err := e.Handlers()[route.MethodPage](t.Context(), id.UUID{}, s.group, encodedPageRequest(t, "SELECT ts, v, s FROM d.st", nil))
	if !isNoMemory(err) {
		t.Errorf("got a response of %d bytes, %v, want an out-of-memory error", len(answer), err)
	}
}

// A bare CR ends a comment, also for the host to which a statement is forwarded.
func TestCommentEndsAtCR(t *testing.T) {
	_, e := newHostPair(t, 0, 10)
	count := func() string { return run(t, e, "SELECT COUNT(*) -- all\rFROM st")[0] }
	for _, table := range run(t, e, "SELECT DISTINCT tbname FROM st") {
		run(t, e, fmt.Sprintf("DELETE FROM %s -- the first\rWHERE ts = %d", strings.Trim(table, "'"), start))
	}
	if got := count(); got != "18" {
		t.Errorf("%s rows are left, want 18", got)
	}
}
