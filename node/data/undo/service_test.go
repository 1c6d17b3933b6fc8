package undo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/commandtest"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// testHost is a cluster of one host, with the real state machines of the mnode and the vgroups.
type testHost struct {
	query.Cluster
	t        *testing.T
	view     atomic.Pointer[meta.View]
	vnodes   map[id.Group]*vnode.Vnode
	handlers rpc.Handlers
	now      time.Time // the start of the last grace period

	// Tests may change these fields.
	engine    *query.Engine // runs the statements
	user      string
	tick      time.Duration // between two grace periods
	overview  status.Overview
	execErr   error
	onForward func(ctx context.Context, method string) error
}

func (h *testHost) View() *meta.View                            { return h.view.Load() }
func (h *testHost) Refresh(context.Context) (*meta.View, error) { return h.View(), nil }
func (h *testHost) Self() id.UUID                               { return h.View().Dnodes[0].UUID }
func (h *testHost) UpToDate(id.Group) bool                      { return true }
func (h *testHost) Overview() status.Overview                   { return h.overview }
func (h *testHost) Vnode(g id.Group) (*vnode.Vnode, bool)       { return h.vnodes[g], true }
func (h *testHost) AnyVnode(g id.Group) (*vnode.Vnode, bool)    { return h.vnodes[g], true }

func (h *testHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	if h.onForward != nil {
		if err := h.onForward(ctx, method); err != nil {
			return nil, err
		}
	}
	return outcome.Decode(g, outcome.Encode(h.handlers[method](ctx, id.UUID{}, g, body)))
}

func (h *testHost) apply(c command.Command) error {
	v := h.View().Clone()
	defer h.view.Store(v)
	return command.Envelope{At: time.Now(), Command: c}.Apply(v, v.Index+1, 1).Error()
}

func (h *testHost) Exec(_ context.Context, c command.Command) error {
	if h.execErr != nil {
		return h.execErr
	}
	create, ok := c.(command.CreateDatabase)
	if !ok {
		return h.apply(c)
	}
	create.Hosts = slices.Repeat([][]id.Host{{1}}, create.Options.Vgroups)
	err := h.apply(create)
	db, _ := h.View().Database(create.Name)
	for _, g := range db.Groups {
		h.vnodes[g] = replica.OpenWith(h.t, vnode.Config{Group: g, Precision: db.Options.TimeUnit(), Keep: meta.KeepOf(db.Options.KeepMinutes)}).Vnode
		group, _ := h.View().Group(g)
		err = errors.Join(err, h.apply(command.FormGroup{Group: g, Epoch: group.Epoch}))
	}
	return err
}

// Define does the work of the mnode's leader.
func (h *testHost) Define(ctx context.Context, d command.Define) error {
	if err := h.apply(d); err != nil {
		return err
	}
	number := h.View().Definitions[0].Number
	r := plan.DefinitionRequest{Number: number, Floor: number, Lenient: d.Lenient, Text: d.Text, Moment: d.Delete, Grace: d.Grace, Extend: d.Tables != nil}
	db, _ := h.View().Database(d.Database)
	for _, g := range db.Groups {
		if _, err := rpc.MethodDefine.Call(ctx, h.Forward, g, r); err != nil {
			refusal := meta.Errorf(outcome.Coded(err).Code, "%v", err)
			return cmp.Or(h.apply(command.EndDefinition{Number: number, Refusal: refusal}), err)
		}
	}
	return h.apply(command.EndDefinition{Number: number})
}

// gateway is a host without replicas. It loses the first response to every call, as in a failover.
type gateway struct{ *testHost }

func (gateway) Vnode(id.Group) (*vnode.Vnode, bool) { return nil, false }

func (g gateway) Forward(ctx context.Context, to id.Group, method string, body []byte) ([]byte, error) {
	if _, err := g.testHost.Forward(ctx, to, method, body); err != nil {
		return nil, err
	}
	return g.testHost.Forward(ctx, to, method, body)
}

type testCluster interface {
	query.Cluster
	Host
}

// start assembles the services of a host as node/build.go does, and makes it run the statements.
func (h *testHost) start(cluster testCluster, boot uint64) rpc.Handlers {
	log := slog.New(slog.DiscardHandler)
	c := query.Config{Boot: boot, Zone: time.UTC, DropGrace: time.Hour}.WithDefaults()
	c.GraceClock = func() (time.Duration, hlc.Timestamp) {
		h.now = h.now.Add(h.tick)
		return 0, hlc.At(h.now)
	}
	s := query.Services{
		Router:     route.New(cluster, c.Zone, c.Boot),
		Senders:    senders.New(senders.Config{View: cluster.View, Hosts: func() (id.Host, map[id.Host]id.UUID) { return 0, nil }}),
		Memory:     memory.New(c.Memory, c.MaxWait),
		Statements: memory.NewGate(c.Memory / 2),
	}
	s.Access = access.New(cluster, s.Router, c.MaxWait, log)
	s.Writer = ingest.New(ingest.Config{
		Cluster: cluster, Router: s.Router, Access: s.Access, Memory: s.Memory, Senders: s.Senders, Statements: s.Statements, MaxWait: c.MaxWait,
	})
	h.engine = query.New(c, cluster, s, log)
	backups := backup.New(backup.Config{MaxWait: c.MaxWait, Memory: s.Memory, MaxFrameBytes: c.Memory / 2, Extend: h.engine.ExtendSchemas}, cluster, s.Router, s.Access, log)
	handlers := New(Config{Host: cluster, Engine: h.engine, Router: s.Router, Access: s.Access, Backups: backups}).Handlers()
	maps.Copy(handlers, h.engine.Handlers())
	maps.Copy(handlers, backups.Handlers())
	return handlers
}

// newHost returns a host with the user joe and a database d. The children t and w are in different vgroups.
func newHost(t *testing.T) *testHost {
	h := &testHost{t: t, vnodes: map[id.Group]*vnode.Vnode{}, user: "root", now: time.Now(), tick: time.Millisecond}
	h.view.Store(&meta.View{})
	bootstrap := commandtest.All()[0].(command.BootstrapCluster)
	if err := errors.Join(h.apply(bootstrap), h.apply(command.CreateUser{Name: "joe", Hash: bootstrap.RootHash})); err != nil {
		t.Fatal(err)
	}
	h.View().Level = level.Newest
	h.handlers = h.start(h, 1)
	h.script(t, `
		CREATE DATABASE d
		CREATE TABLE tank (ts TIMESTAMP, v INT, note VARCHAR(4))
		CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (site VARCHAR(4), line INT)
		INSERT INTO tank VALUES (NOW - 2h, 1, 'a') (NOW, 2, 'b')
		INSERT INTO t USING st TAGS ('quay', 1) VALUES (NOW - 2h, 3) (NOW, 4) w USING st TAGS ('mill', 2) VALUES (NOW - 2h, 5) (NOW, 6)`)
	return h
}

// newGateway is like newHost, but the statements run through a gateway.
func newGateway(t *testing.T) *testHost {
	h := newHost(t)
	h.start(gateway{h}, 2)
	return h
}

// run returns the rows of a statement, or the number of affected rows.
func (h *testHost) run(statement string) (rows []string, _ error) {
	r, err := h.engine.Run(h.t.Context(), access.Session{User: h.user, Database: "d"}, []byte(statement))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if r.IsRowCount() {
		return []string{fmt.Sprint(r.Affected)}, nil
	}
	for row := range r.Rows {
		var cells []string
		for i := range r.Columns {
			v := r.Columns[i].Value(row)
			cells = append(cells, cmp.Or(v.Text, fmt.Sprint(v.Int)))
		}
		rows = append(rows, strings.Join(cells, " "))
	}
	return rows, nil
}

// mustRun runs statements, and returns the rows of the last.
func (h *testHost) mustRun(t *testing.T, statements string) (rows []string) {
	t.Helper()
	for s := range strings.SplitSeq(statements, "; ") {
		var err error
		if rows, err = h.run(s); err != nil {
			t.Fatalf("%.200s: %v", s, err)
		}
	}
	return rows
}

// script runs lines of the form "statement [=> result]". The result is that of run, or an error code
// and optionally a part of its text.
func (h *testHost) script(t *testing.T, script string) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(script)) {
		statement, want, checked := strings.Cut(strings.TrimSpace(line), " => ")
		rows, err := h.run(statement)
		if err != nil {
			got := outcome.Coded(err)
			if code, part, _ := strings.Cut(want, " "); code != fmt.Sprintf("0x%04X", got.Code) || !strings.Contains(got.Text, part) {
				t.Errorf("%s: got 0x%04X %v, want %q", statement, got.Code, got, want)
			}
		} else if got := strings.Join(rows, ", "); checked && got != want {
			t.Errorf("%s: got %s, want %s", statement, got, want)
		}
	}
}

// wantGrants compares the objects of joe's grants.
func (h *testHost) wantGrants(t *testing.T, want ...string) {
	t.Helper()
	joe, _ := h.View().User("joe")
	var got []string
	for _, g := range joe.Grants {
		got = append(got, g.Database+"."+g.Table)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got grants on %q, want %q", got, want)
	}
}
