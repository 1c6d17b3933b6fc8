package query

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/split/shipper"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// staleHost has no replicas, and gets new metadata only from Refresh.
type staleHost struct {
	*testHost
	known atomic.Pointer[meta.View] // the permit of a query reads it in another goroutine
	// dropResponse is called after each forwarded call. If it returns true, the response is
	// discarded and the call is retried.
	dropResponse func(method string) bool
}

func (h *staleHost) View() *meta.View                    { return h.known.Load() }
func (h *staleHost) Vnode(id.Group) (*vnode.Vnode, bool) { return nil, false }

func (h *staleHost) Refresh(context.Context) (*meta.View, error) {
	h.known.Store(h.view)
	return h.view, nil
}

func (h *staleHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	for {
		answer, err := h.engine.Handlers()[method](ctx, id.UUID{}, g, body)
		if h.dropResponse == nil || !h.dropResponse(method) {
			return outcome.Decode(g, outcome.Encode(answer, err))
		}
	}
}

// beforeSwitch creates a database in group 2 and a coordinator with stale metadata. supersede
// moves the database to group 3.
func beforeSwitch(t *testing.T) (h *staleHost, run func(string) string, supersede func()) {
	l := newTestHost(t, nil)
	after := *l.view
	after.Index, after.Databases = 1, []meta.Database{l.view.Databases[0]}
	after.Databases[0].Groups, after.Databases[0].Split = []id.Group{3}, meta.Split{Phase: meta.Switched, Groups: []id.Group{2}}
	l.view.Databases[0].Groups = []id.Group{2}
	l.mustRun(t, "CREATE TABLE st (ts TIMESTAMP, a INT) TAGS (x INT); CREATE TABLE t USING st TAGS (1)")
	h = &staleHost{testHost: l}
	h.known.Store(l.view)
	gateway := newEngine(Config{Boot: 9, Zone: time.UTC}, h, slog.New(slog.DiscardHandler))
	t.Cleanup(func() { checkResultsClosed(t, gateway) })
	run = func(statement string) string {
		t.Helper()
		r, err := gateway.Run(t.Context(), access.Session{User: "root", Database: "d"}, []byte(statement))
		if err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
		defer r.Close()
		return lines(r)
	}
	return h, run, func() {
		old := l.groups[2].v
		x := shipper.New(old, shipper.Route{
			Successors: 1, SuccessorOf: func(string) int { return 0 },
			Send: func(ctx context.Context, _ int, b []byte) ([]byte, error) {
				return shipper.Adopt(ctx, l.groups[3].v, b)
			},
		})
		sealed := old.Seal(t.Context(), 1)
		if final, err := x.Pass(t.Context(), 1); !final {
			t.Fatal(sealed, err)
		}
		l.view = &after
		old.Supersede()
	}
}

func TestStaleHostFindsTheNewVgroups(t *testing.T) {
	h, run, supersede := beforeSwitch(t)
	stale := h.View()
	supersede()
	for _, c := range [][2]string{
		{"INSERT INTO t VALUES (NOW, 1) u USING st TAGS (2) VALUES (NOW, 2)"},
		{"SELECT SUM(a) FROM st", "3"},
		{"SELECT a FROM u", "2"},
		{"CREATE TABLE p (ts TIMESTAMP, a INT)"},
		{"DROP TABLE u"},
		{"SHOW TABLES", "p\nt"},
	} {
		h.known.Store(stale)
		if got := run(c[0]); got != c[1] {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}
}

// A response is lost, the vgroups change, and another client writes. The retried statement must
// not be executed again (R46).
func TestRetryAcrossSplit(t *testing.T) {
	at := "'" + time.Now().Format(time.RFC3339) + "'"
	for _, c := range []struct{ method, statement, other, query, want string }{
		{ingest.MethodInsert, "INSERT INTO t VALUES (" + at + ", 1)", "INSERT INTO t VALUES (" + at + ", 2)", "SELECT a FROM t", "2"},
		{route.MethodPart, "DROP TABLE t", "CREATE TABLE t USING st TAGS (2)", "SHOW TABLES", "t"},
		{route.MethodPart, "CREATE TABLE u USING st TAGS (2)", "DROP TABLE u", "SHOW TABLES", "t"},
	} {
		h, run, supersede := beforeSwitch(t)
		h.dropResponse = func(method string) bool {
			if method == c.method {
				h.dropResponse = nil
				supersede()
				h.mustRun(t, c.other)
			}
			return h.dropResponse == nil
		}
		run(c.statement)
		if got := run(c.query); got != c.want {
			t.Errorf("%s: got %q, want %q", c.statement, got, c.want)
		}
	}
}

// The vgroup is sealed between two tables of one statement, and the response is then lost.
func TestPartialStatementIsForwardedToSuccessor(t *testing.T) {
	h, run, supersede := beforeSwitch(t)
	half := op.CreateChild{Name: "u", Using: op.Using{Stable: "st", Tags: make([]col.Value, 1)}}
	if _, err := h.groups[2].v.Write(t.Context(), op.Statement{ID: op.StatementID{Boot: 9, Seq: 1}, Op: half}); err != nil {
		t.Fatal(err)
	}
	supersede()
	h.dropResponse = func(string) bool { h.dropResponse = nil; return true }
	run("CREATE TABLE u USING st TAGS (NULL) w USING st TAGS (3)")
	if got := run("SHOW TABLES"); got != "t\nu\nw" {
		t.Errorf("got %q, want t, u and w", got)
	}
}

func TestLaterPagesComeFromTheOldVgroup(t *testing.T) {
	h, run, supersede := beforeSwitch(t)
	run("INSERT INTO t VALUES (NOW, 1)")
	supersede()
	if p, err := h.engine.handlePage(t.Context(), 2, encodedPageRequest(t, "SELECT a FROM d.st", &route.Position{})); err != nil || p.Rows != 1 {
		t.Errorf("got %+v, %v, want a row", p, err)
	}
}
