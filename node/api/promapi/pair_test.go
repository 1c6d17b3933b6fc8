package promapi_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api/promapi"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// testPair is two query engines over the two vgroups of the database d on one host. By default, the
// coordinator leads for only every other call, so the leader changes between the pages of a read.
type testPair struct {
	query.Cluster // as the coordinator sees it
	host          *testhost.Cluster
	coordinator   *query.Engine
	peer          rpc.Handlers
	leads         func() bool // whether the coordinator leads for a call
	calls         atomic.Int64
	sentBytes     atomic.Int64 // by the peer
}

func (p *testPair) Vnode(g id.Group) (*vnode.Vnode, bool) {
	v, ok := p.Cluster.Vnode(g)
	return v, ok && p.leads()
}

func (p *testPair) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	answer, err := p.peer[method](ctx, id.UUID{}, g, body)
	p.sentBytes.Add(int64(len(answer)))
	return answer, err
}

func newTestPair(t testing.TB, precision string, c query.Config) *testPair {
	host := testhost.Start(t)
	s := host.Services(0)
	c = c.WithDefaults()
	reader := func(cluster query.Cluster) *query.Engine {
		return query.New(c, cluster, query.Services{
			Router: route.New(cluster, c.Zone, c.Boot), Access: s.Access, Writer: s.Writer,
			Memory: memory.New(c.Memory, c.MaxWait), Statements: memory.NewGate(c.Memory / 2),
		}, slog.New(slog.DiscardHandler))
	}
	p := &testPair{Cluster: s.Cluster, host: host, peer: reader(s.Cluster).Handlers()}
	p.leads = func() bool { return p.calls.Add(1)%2 == 0 }
	p.coordinator = reader(p)
	host.Exec("CREATE DATABASE d VGROUPS 2 KEEP 36500 PRECISION '" + precision + "'")
	p.execute(t, "CREATE STABLE metrics (ts TIMESTAMP, v DOUBLE, bits BIGINT UNSIGNED) TAGS (labels JSON)")
	return p
}

var rootSession = access.Session{User: "root", Database: "d"}

// execute runs a statement on the host's own engine.
func (p *testPair) execute(t testing.TB, statement string) {
	t.Helper()
	result, err := p.host.Services(0).Engine.Run(t.Context(), rootSession, []byte(statement))
	if err != nil {
		t.Fatalf("%.200s: %v", statement, err)
	}
	result.Close()
}

func (p *testPair) vnodes() (all []*vnode.Vnode) {
	db, _ := p.View().Database("d")
	for _, g := range db.Groups {
		v, _ := p.Cluster.Vnode(g)
		all = append(all, v)
	}
	return all
}

type params = promapi.Params

func (p *testPair) request(ctx context.Context, endpoint string, of params) (promapi.Response, error) {
	return promapi.Answer(ctx, p.coordinator, endpoint, of)
}
