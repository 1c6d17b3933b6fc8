package query

import (
	"context"
	"encoding/binary"
	"log/slog"
	"sync/atomic"
	"testing"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// replicalessHost has no local replicas and forwards every request.
type replicalessHost struct {
	*testHost
	requests atomic.Int32 // forwarded requests other than inserts
	fetches  atomic.Int32 // those of them that fetch a schema
}

func (*replicalessHost) Vnode(id.Group) (*vnode.Vnode, bool) { return nil, false }

func (b *replicalessHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	if method != ingest.MethodInsert {
		b.requests.Add(1)
	}
	if method == route.MethodPart {
		b.fetches.Add(1)
	}
	return b.testHost.Forward(ctx, g, method, body)
}

func TestSchemasAreCached(t *testing.T) {
	leader := newTestHost(t, nil)
	b := &replicalessHost{testHost: newTestHost(t, leader)}
	b.engine = newEngine(Config{Boot: 77}, b, slog.New(slog.DiscardHandler))
	for _, step := range []struct {
		on        *testHost
		statement string
		asks      bool
		refusal   error
	}{
		{leader, "CREATE TABLE d.t (ts TIMESTAMP, n INT)", false, nil},
		{leader, "CREATE STABLE d.s (ts TIMESTAMP, n INT) TAGS (k INT)", false, nil},
		{b.testHost, "INSERT INTO d.t VALUES (NOW, 1) d.c USING d.s TAGS (1) VALUES (NOW, 1)", true, nil},
		{b.testHost, "INSERT INTO d.t VALUES (NOW, 2) d.c USING d.s TAGS (1) VALUES (NOW, 2)", false, nil},
		{leader, "DROP TABLE d.t", false, nil},
		{leader, "CREATE TABLE d.t (ts TIMESTAMP, n DOUBLE)", false, nil},
		{b.testHost, "INSERT INTO d.t VALUES (NOW, 3)", true, nil},
		{b.testHost, "INSERT INTO d.t VALUES (NOW, 4)", true, nil},
		{b.testHost, "INSERT INTO d.t VALUES (NOW, 5)", false, nil},
		{leader, "DROP TABLE d.t", false, nil},
		{b.testHost, "INSERT INTO d.t VALUES (NOW, 6, 7)", true, fault.ErrNoTable},
	} {
		b.requests.Store(0)
		_, err := step.on.engine.Run(t.Context(), access.Session{User: "root"}, []byte(step.statement))
		if (err == nil) != (step.refusal == nil) || err != nil && outcome.Coded(err).Code != outcome.Coded(step.refusal).Code || step.asks != (b.requests.Load() > 0) {
			t.Errorf("%s: got %d schema requests and %v; want requests: %v, error %v", step.statement, b.requests.Load(), err, step.asks, step.refusal)
		}
	}
}

// A follower redirects a request for a later backup chunk to the leader.
func TestRelayAtAFollower(t *testing.T) {
	follower := newTestHost(t, newTestHost(t, nil))
	second := format.Known{}.Append(binary.LittleEndian.AppendUint64(make([]byte, 8), 1))
	if _, err := backupsOf(follower.engine).Handlers()[backup.MethodRelay](t.Context(), id.UUID{}, 2, second); outcome.Of(err) != outcome.Elsewhere {
		t.Errorf("got %v, want a redirect", err)
	}
}

func TestUsingAnotherSuperTable(t *testing.T) {
	leader := newTestHost(t, nil)
	leader.mustRun(t, "CREATE STABLE pumps (ts TIMESTAMP, rpm INT) TAGS (k INT); CREATE STABLE tanks (ts TIMESTAMP, depth INT) TAGS (k INT); "+
		"CREATE STABLE wide (ts TIMESTAMP, a INT, b INT) TAGS (k INT); CREATE TABLE plain (ts TIMESTAMP, n INT); "+
		"INSERT INTO t USING pumps TAGS (1) VALUES (NOW, 1450)")
	current, behind := newTestHost(t, leader), newTestHost(t, leader)
	current.catchUp(t)
	noReplica := &replicalessHost{testHost: newTestHost(t, leader)}
	noReplica.engine = newEngine(Config{Boot: 77}, noReplica, slog.New(slog.DiscardHandler))
	for _, host := range []*testHost{leader, current, behind, noReplica.testHost} {
		// t and w are in different groups.
		host.script(t, `
			INSERT INTO w USING tanks TAGS (2) VALUES (NOW, 3) t USING tanks TAGS (2) VALUES (NOW, 3) => 0x061D
			INSERT INTO t USING wide TAGS (2) VALUES (NOW, 3, 4) => 0x061D
			INSERT INTO plain USING tanks TAGS (2) VALUES (NOW, 3) => 0x061D
			INSERT INTO t USING nosuch TAGS (2) VALUES (NOW, 3) => 0x2603
			INSERT INTO v USING pumps TAGS (1) VALUES (NOW, 1) v USING tanks TAGS (2) VALUES (NOW, 3) => 0x061D
			INSERT INTO t USING pumps TAGS (1) VALUES (NOW, 1) t USING tanks TAGS (2) VALUES (NOW, 3) => 0x061D
			CREATE TABLE IF NOT EXISTS t USING tanks TAGS (2) => 0x061D
			CREATE TABLE IF NOT EXISTS plain USING tanks TAGS (2) => 0x061D
			CREATE TABLE IF NOT EXISTS x USING pumps TAGS (1) IF NOT EXISTS x USING tanks TAGS (2) => 0x061D
			CREATE TABLE IF NOT EXISTS t (ts TIMESTAMP, rpm INT) => 0x0603
			SELECT rpm FROM pumps => 1450
			SELECT COUNT(*) FROM tanks => 0
			SELECT COUNT(*) FROM plain => 0`)
	}
	// A replica that has missed a DROP must not cause a refusal.
	leader.mustRun(t, "DROP TABLE t")
	current.script(t, "INSERT INTO t USING tanks TAGS (2) VALUES (NOW, 3) => 1")
}
