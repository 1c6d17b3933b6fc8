package hosttest

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/node"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/data/undo"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/vnode"
)

const (
	methodDeletes = "query.deletes" // the call between hosts for SHOW DELETES and UNDELETE
	maxDisplaced  = 1000            // the name conflicts that UNDROP STABLE accepts in one vgroup
)

// testHost wraps the cluster of a real host, so that tests can disturb the calls of package undo.
type testHost struct {
	node.Cluster
	t        *testing.T
	services *node.Services

	// Tests may change these fields.
	engine    *query.Engine // runs the statements
	user      string
	diskFull  bool
	execErr   error
	onForward func(ctx context.Context, method string) error
}

func (h *testHost) Overview() (o status.Overview) {
	if !h.diskFull {
		return h.Cluster.Overview()
	}
	o.Dnodes = make([]status.DnodeRow, 1)
	o.Dnodes[0].ID, o.Dnodes[0].Findings = 1, []alarm.Finding{{Code: alarm.DiskNearlyFull}}
	o.Groups = []status.GroupRow{{Database: "d", Members: []status.MemberRow{{Dnode: 1, Role: consensus.RoleMaster}}}}
	return o
}

func (h *testHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	if h.onForward != nil {
		if err := h.onForward(ctx, method); err != nil {
			return nil, err
		}
	}
	return h.Cluster.Forward(ctx, g, method, body)
}

func (h *testHost) Exec(ctx context.Context, c command.Command) error {
	if h.execErr != nil {
		return h.execErr
	}
	return h.Cluster.Exec(ctx, c)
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

// useGateway makes a new gateway run the statements.
func (h *testHost) useGateway(c query.Config) {
	c.Boot, c.Zone, c.DropGrace = rand.Uint64(), time.UTC, time.Hour
	c = c.WithDefaults()
	cluster, s, log := gateway{h}, h.services, slog.New(slog.DiscardHandler)
	router := route.New(cluster, c.Zone, c.Boot)
	h.engine = query.New(c, cluster, query.Services{Router: router, Access: s.Access, Writer: s.Writer, Memory: s.Memory, Statements: memory.NewGate(c.Memory / 2)}, log)
	backups := backup.New(backup.Config{MaxWait: c.MaxWait, Memory: s.Memory, MaxFrameBytes: c.Memory / 2, Extend: h.engine.ExtendSchemas}, cluster, router, s.Access, log)
	undo.New(undo.Config{
		Host: cluster, Engine: h.engine, Router: router, Access: s.Access, Backups: backups, EraseRecords: s.Changes.EraseTrashed,
	})
}

// newHost returns a host with the user joe and a database d. The children t and w are in different vgroups.
func newHost(t *testing.T) *testHost {
	s := testhost.Start(t).Services(0)
	h := &testHost{Cluster: s.Cluster, t: t, services: s, engine: s.Engine, user: "root"}
	s.Undo.Host = h
	h.script(t, `
		CREATE USER joe PASS 'something'
		CREATE DATABASE d VGROUPS 2
		CREATE TABLE tank (ts TIMESTAMP, v INT, note VARCHAR(4))
		CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (site VARCHAR(4), line INT)
		INSERT INTO tank VALUES (NOW - 2h, 1, 'a') (NOW, 2, 'b')
		INSERT INTO t USING st TAGS ('quay', 1) VALUES (NOW - 2h, 3) (NOW, 4) w USING st TAGS ('mill', 2) VALUES (NOW - 2h, 5) (NOW, 6)`)
	return h
}

// newGateway is like newHost, but the statements run through a gateway.
func newGateway(t *testing.T) *testHost {
	h := newHost(t)
	h.useGateway(query.Config{})
	return h
}

// run returns the rows of a statement, or the number of affected rows.
func (h *testHost) run(statement string) (rows []string, _ error) {
	time.Sleep(time.Millisecond) // the ID of a drop is its time, in milliseconds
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
