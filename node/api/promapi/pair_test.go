package promapi

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// testPair is two query engines over the same two vgroups of the database d. By default, the coordinator
// leads for only every other call, so the leader changes between the pages of a read.
type testPair struct {
	query.Cluster
	view        *meta.View
	vnodes      map[id.Group]*vnode.Vnode
	coordinator *query.Engine
	peer        rpc.Handlers
	defined     uint64
	leads       func() bool // whether the coordinator leads for a call
	replicas    []*replica.Single
	calls       atomic.Int64
	sentBytes   atomic.Int64 // by the peer
}

// peerHost is the pair as its peer sees it.
type peerHost struct{ *testPair }

func (h peerHost) Vnode(g id.Group) (*vnode.Vnode, bool) { return h.vnodes[g], true }

func (p *testPair) Vnode(g id.Group) (*vnode.Vnode, bool)       { return p.vnodes[g], p.leads() }
func (p *testPair) View() *meta.View                            { return p.view }
func (p *testPair) Refresh(context.Context) (*meta.View, error) { return p.view, nil }

func (p *testPair) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	answer, err := p.peer[method](ctx, id.UUID{}, g, body)
	p.sentBytes.Add(int64(len(answer)))
	return answer, err
}

func (p *testPair) Define(ctx context.Context, d command.Define) error {
	p.defined++
	body, err := json.Marshal(plan.DefinitionRequest{Number: p.defined, Floor: p.defined, Text: d.Text})
	for g := range p.vnodes {
		if err == nil {
			_, err = p.Forward(ctx, g, string(rpc.MethodDefine), body)
		}
	}
	return err
}

func newTestPair(t testing.TB, l level.Level, precision string, c query.Config) *testPair {
	db := meta.Database{Name: "d", Groups: []id.Group{2, 3}, Ready: true, Options: meta.Options{Precision: precision}}
	p := &testPair{
		view:   &meta.View{Level: l, Databases: []meta.Database{db}, Users: []meta.User{{Name: "root", Super: true}}},
		vnodes: map[id.Group]*vnode.Vnode{},
	}
	p.leads = func() bool { return p.calls.Add(1)%2 == 0 }
	for _, g := range db.Groups {
		r := replica.OpenWith(t, vnode.Config{Group: g, Precision: db.Options.TimeUnit(), Keep: 200 * 365 * 24 * time.Hour})
		p.vnodes[g] = r.Vnode
		p.replicas = append(p.replicas, r)
	}
	c.Boot = 1
	p.coordinator = newQueryEngine(c.WithDefaults(), p)
	c.Boot = 2
	p.peer = newQueryEngine(c.WithDefaults(), peerHost{p}).Handlers()
	p.execute(t, "CREATE STABLE metrics (ts TIMESTAMP, v DOUBLE, bits BIGINT UNSIGNED) TAGS (labels JSON)")
	return p
}

func newQueryEngine(c query.Config, cluster query.Cluster) *query.Engine {
	log := slog.New(slog.DiscardHandler)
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
	return query.New(c, cluster, s, log)
}

var rootSession = access.Session{User: "root", Database: "d"}

func (p *testPair) execute(t testing.TB, statement string) {
	t.Helper()
	result, err := p.coordinator.Run(t.Context(), rootSession, []byte(statement))
	if err != nil {
		t.Fatalf("%.200s: %v", statement, err)
	}
	result.Close()
}

func (p *testPair) request(ctx context.Context, endpoint string, of params) (response, error) {
	answer, result, err := (&handler{engine: p.coordinator}).answer(ctx, rootSession, endpoint, of)
	if err == nil {
		result.Close()
	}
	return answer, err
}
