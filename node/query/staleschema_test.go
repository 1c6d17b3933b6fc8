package query

import (
	"context"
	"encoding/json"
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
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// testHost is a host with replicas of groups 2 and 3. It either leads both groups, or forwards
// to a leader and applies its entries only in catchUp. A real host cannot be held in that state.
type testHost struct {
	Cluster
	view        *meta.View
	leader      *testHost // nil if this host is the leader
	engine      *Engine
	groups      map[id.Group]*testReplica
	staleLeader bool // the host was deposed, but still acts as the leader

	defined uint64
}

// testReplica is a replica of a testHost. On the leader it also holds the group's log.
type testReplica struct {
	v       *vnode.Vnode
	entries []consensus.Entry
	applied int // number of the leader's entries that it has applied
}

func (l *testHost) View() *meta.View                            { return l.view }
func (l *testHost) Refresh(context.Context) (*meta.View, error) { return l.view, nil }
func (l *testHost) Vnode(g id.Group) (*vnode.Vnode, bool)       { return l.groups[g].v, true }

func (l *testHost) Read(_ context.Context, g id.Group) error {
	if l.leader != nil && !l.staleLeader {
		return &consensus.NotLeaderError{Group: g}
	}
	return nil
}

func (l *testHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	return l.leader.engine.Handlers()[method](ctx, id.UUID{}, g, body)
}

func (l *testHost) Define(ctx context.Context, d command.Define) error {
	l.defined++
	for g := range l.groups {
		if err := applyOrder(ctx, l.engine, g, l.defined, d); err != nil {
			return err
		}
	}
	return nil
}

// applyOrder applies a schema change in one group, as the mnode leader does.
func applyOrder(ctx context.Context, leader *Engine, g id.Group, number uint64, d command.Define) error {
	body, err := json.Marshal(plan.DefinitionRequest{Number: number, Floor: number, Lenient: d.Lenient, Text: d.Text, Moment: d.Delete, Grace: d.Grace})
	if err != nil {
		return err
	}
	_, err = leader.Handlers()[string(rpc.MethodDefine)](ctx, id.UUID{}, g, body)
	return err
}

// Propose appends an entry to the leader's log. A deposed leader gets an unknown outcome,
// although its entry is applied.
func (l *testHost) Propose(ctx context.Context, g id.Group, data []byte) (any, error) {
	if l.leader != nil {
		_, err := l.leader.Propose(ctx, g, data)
		return nil, errors.Join(consensus.ErrUnknownOutcome, err)
	}
	r := l.groups[g]
	e := consensus.Entry{Index: id.Index(len(r.entries) + 1), Term: 1, Data: data}
	r.entries = append(r.entries, e)
	results, err := r.v.Apply([]consensus.Entry{e})
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// catchUp applies all of the leader's entries to this host's replicas.
func (l *testHost) catchUp(t *testing.T) {
	t.Helper()
	for g, r := range l.groups {
		log := l.leader.groups[g].entries
		if _, err := r.v.Apply(log[r.applied:]); err != nil {
			t.Fatal(err)
		}
		r.applied = len(log)
	}
}

func newTestHost(t *testing.T, leader *testHost) *testHost {
	t.Helper()
	return newTestHostWith(t, leader, meta.DefaultOptions())
}

func newTestHostWith(t *testing.T, leader *testHost, options meta.Options) *testHost {
	t.Helper()
	groups := []id.Group{2, 3}
	l := &testHost{leader: leader, groups: map[id.Group]*testReplica{}, view: &meta.View{
		Users:     []meta.User{{Name: "root", Super: true}},
		Databases: []meta.Database{{Name: "d", Options: options, Ready: true, Groups: groups}},
	}}
	for _, g := range groups {
		v, err := vnode.Open(vnode.Config{Dir: t.TempDir(), Group: g, Cluster: 7, Precision: options.TimeUnit(), Keep: 1000 * 24 * time.Hour}, 0, l, time.Now, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		var running sync.WaitGroup
		running.Go(func() { _ = v.Run(t.Context()) })
		t.Cleanup(func() {
			if err := v.Close(); err != nil {
				t.Error(err)
			}
			running.Wait()
		})
		l.groups[g] = &testReplica{v: v}
		v.LeaderChanged(1, id.UUID{1}, leader == nil)
	}
	config := Config{Boot: 2, Zone: time.UTC}
	if leader != nil {
		config.Boot++
	}
	l.engine = newEngine(config, l, slog.New(slog.DiscardHandler))
	t.Cleanup(func() { checkResultsClosed(t, l.engine) })
	return l
}

// checkResultsClosed fails if e has an open query, whose goroutine would read the host during later tests.
func checkResultsClosed(t *testing.T, e *Engine) {
	t.Helper()
	if open := e.queries.serve(queriesRequest{}); open.Rows > 0 {
		t.Errorf("the results of these queries were not closed:\n%s", lines(ResultOf(open)))
	}
}

func (l *testHost) run(statement string) (*Result, error) {
	return l.engine.Run(context.Background(), access.Session{User: "root", Database: "d"}, []byte(statement))
}

// A lagging host receives an INSERT for a table whose columns have changed. The current schema
// determines which rows are stored and which are rejected.
func TestInsertThroughALaggingHost(t *testing.T) {
	for _, c := range []struct {
		name, before, after, insert, query, want string
	}{
		{
			name:   "columns in another order",
			before: "CREATE TABLE t (ts TIMESTAMP, a INT, b INT)",
			after:  "DROP TABLE t; CREATE TABLE t (ts TIMESTAMP, b INT, a INT)",
			insert: "INSERT INTO t VALUES (NOW, 99, 1)", query: "SELECT b, a FROM t", want: "99 1",
		},
		{
			name:   "columns of another type",
			before: "CREATE TABLE t (ts TIMESTAMP, a INT)",
			after:  "DROP TABLE t; CREATE TABLE t (ts TIMESTAMP, a VARCHAR(9))",
			insert: "INSERT INTO t VALUES (NOW, 'warm')", query: "SELECT a FROM t", want: "warm",
		},
		{
			name:   "more columns",
			before: "CREATE TABLE t (ts TIMESTAMP, a INT)",
			after:  "DROP TABLE t; CREATE TABLE t (ts TIMESTAMP, b INT, a INT)",
			insert: "INSERT INTO t VALUES (NOW, 99, 1)", query: "SELECT b, a FROM t", want: "99 1",
		},
		{
			name:   "dropped table",
			before: "CREATE TABLE t (ts TIMESTAMP, a INT)",
			after:  "DROP TABLE t",
			insert: "INSERT INTO t VALUES (NOW, 99)", want: "Table does not exist: t",
		},
		{
			name:   "recreated super table",
			before: "CREATE TABLE st (ts TIMESTAMP, a INT, b INT) TAGS (x INT, y INT)",
			after:  "DROP TABLE st; CREATE TABLE st (ts TIMESTAMP, b INT, a INT) TAGS (y INT, x INT)",
			insert: "INSERT INTO c USING st TAGS (5, 6) VALUES (NOW, 99, 1)", query: "SELECT b, a, y, x FROM st", want: "99 1 5 6",
		},
		{
			name:   "child of a recreated super table",
			before: "CREATE TABLE st (ts TIMESTAMP, a INT, b INT) TAGS (x INT); CREATE TABLE c USING st TAGS (1)",
			after:  "DROP TABLE st; CREATE TABLE st (ts TIMESTAMP, b INT, a INT) TAGS (x INT); CREATE TABLE c USING st TAGS (1)",
			insert: "INSERT INTO c VALUES (NOW, 99, 1)", query: "SELECT b, a FROM st", want: "99 1",
		},
		{
			name:   "several tables, one recreated",
			before: "CREATE TABLE t (ts TIMESTAMP, a INT, b INT); CREATE TABLE u (ts TIMESTAMP, a INT, b INT)",
			after:  "DROP TABLE t; CREATE TABLE t (ts TIMESTAMP, b INT, a INT)",
			insert: "INSERT INTO u VALUES (NOW, 5, 6) t VALUES (NOW, 99, 1)", query: "SELECT b, a FROM t", want: "99 1",
		},
		{ // t and w are in different groups
			name:   "several groups, one table recreated",
			before: "CREATE TABLE t (ts TIMESTAMP, a INT, b INT); CREATE TABLE w (ts TIMESTAMP, a INT, b INT)",
			after:  "DROP TABLE t; CREATE TABLE t (ts TIMESTAMP, b INT, a INT)",
			insert: "INSERT INTO w VALUES (NOW, 5, 6) t VALUES (NOW, 99, 1)", query: "SELECT b, a FROM t", want: "99 1",
		},
		{
			name:   "a plain table became a child",
			before: "CREATE TABLE t (ts TIMESTAMP, a INT, b INT)",
			after:  "DROP TABLE t; CREATE TABLE st (ts TIMESTAMP, b INT, a INT) TAGS (x INT); CREATE TABLE t USING st TAGS (1)",
			insert: "INSERT INTO t VALUES (NOW, 99, 1)", query: "SELECT b, a FROM st", want: "99 1",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			leader := newTestHost(t, nil)
			behind := newTestHost(t, leader)
			leader.mustRun(t, c.before)
			behind.catchUp(t)
			leader.mustRun(t, c.after)
			_, err := behind.run(c.insert)
			if c.query == "" {
				if err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("%s: got %v, want %s", c.insert, err, c.want)
				}
				return
			}
			if err != nil {
				t.Fatalf("%s: %v", c.insert, err)
			}
			for _, coordinator := range []*testHost{leader, behind} {
				if got := coordinator.queryLines(t, c.query); got != c.want {
					t.Errorf("%s after %s: got %q, want %q", c.query, c.insert, got, c.want)
				}
			}
		})
	}
}

func (l *testHost) mustRun(t *testing.T, statements string) {
	t.Helper()
	for s := range strings.SplitSeq(statements, "; ") {
		if _, err := l.run(s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// queryLines runs a query, and returns the lines of its first page.
func (l *testHost) queryLines(t *testing.T, query string) string {
	t.Helper()
	r, err := l.run(query)
	if err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	defer r.Close()
	return lines(r)
}

// lines formats a result with one line for each row.
func lines(r *Result) string {
	var rows []string
	for row := range r.Rows {
		var cells []string
		for i := range r.Columns {
			switch v := r.Columns[i].Value(row); v.Type.Storage() {
			case col.StoreBytes:
				cells = append(cells, v.Text)
			default:
				cells = append(cells, fmt.Sprint(v.Int))
			}
		}
		rows = append(rows, strings.Join(cells, " "))
	}
	return strings.Join(rows, "\n")
}

// One group stores its batch of an INSERT, and the other rejects its batch. Only the rejected
// batch is retried, and every row is counted once.
func TestInsertRetriesOnlyRejectedBatches(t *testing.T) {
	leader := newTestHost(t, nil)
	behind := newTestHost(t, leader)
	groups := leader.view.Databases[0].Groups
	if route.ShardOf("t", groups) == route.ShardOf("w", groups) {
		t.Fatal("t and w are in one group: choose other names")
	}
	leader.mustRun(t, "CREATE TABLE t (ts TIMESTAMP, a INT, b INT); CREATE TABLE w (ts TIMESTAMP, a INT, b INT)")
	behind.catchUp(t)
	leader.mustRun(t, "DROP TABLE t; CREATE TABLE t (ts TIMESTAMP, b INT, a INT)")
	log := leader.groups[route.ShardOf("w", groups)]
	before := len(log.entries)
	r, err := behind.run("INSERT INTO w VALUES (NOW, 5, 6) t VALUES (NOW, 99, 1)")
	if err != nil || r.Affected != 2 {
		t.Errorf("got %+v, %v, want 2 rows", r, err)
	}
	if n := len(log.entries) - before; n != 1 {
		t.Errorf("the rows of w were logged %d times, want 1", n)
	}
	leader.mustRun(t, "DROP TABLE t")
	_, err = behind.run("INSERT INTO w VALUES (NOW, 5, 6) t VALUES (NOW, 99, 1)")
	var part *ingest.PartialError
	if !errors.As(err, &part) || part.Rows != 1 || len(part.Tables) != 1 || part.Tables[0] != "w" {
		t.Errorf("without t: got %v, want a partial error with the row of w stored", err)
	}
}

// A super table has been recreated in only one group. A query must not merge the columns of
// the old and the new table.
func TestSelectWhileOneGroupIsBehind(t *testing.T) {
	l := newTestHost(t, nil)
	l.mustRun(t, "CREATE TABLE st (ts TIMESTAMP, a INT, b INT) TAGS (x INT); INSERT INTO t USING st TAGS (1) VALUES (NOW, 1, 99) w USING st TAGS (1) VALUES (NOW, 1, 99)")
	recreate := []command.Define{
		{Drop: true, Text: "DROP STABLE st"},
		{Text: "CREATE STABLE st (ts TIMESTAMP, b INT, a INT) TAGS (x INT)"},
	}
	both := l.view.Databases[0].Groups
	for _, groups := range [][]id.Group{both[:1], both[1:]} {
		for i, d := range recreate {
			if err := applyOrder(t.Context(), l.engine, groups[0], 10+uint64(i), d); err != nil {
				t.Fatal(err)
			}
		}
		r, err := l.run("SELECT * FROM st")
		if err == nil {
			r.Close()
		}
		if behind := groups[0] == both[0]; behind != errors.Is(err, exec.ErrAltered) {
			t.Errorf("after recreating the table in group %d: got %v", groups[0], err)
		}
	}
}

// A collector has extended a super table, but one group serves only reads, as with DEGRADE NEVER.
func TestSelectWhileExtensionWaitsForOneGroup(t *testing.T) {
	for ahead := range 2 {
		l := newTestHost(t, nil)
		l.mustRun(t, "CREATE TABLE st (ts TIMESTAMP, a INT) TAGS (x VARCHAR(1))")
		now := time.Now().UnixMilli()
		l.mustRun(t, fmt.Sprintf("INSERT INTO t USING st TAGS ('t') VALUES (%d, 1) w USING st TAGS ('w') VALUES (%[1]d, 2)", now))
		groups := l.view.Databases[0].Groups
		for i, change := range []meta.SQL{"ADD COLUMN b INT", "ADD TAG y NCHAR(16)", "MODIFY TAG x VARCHAR(9)"} {
			d := command.Define{Text: "ALTER STABLE st " + change}
			if err := applyOrder(t.Context(), l.engine, groups[ahead], 10+uint64(i), d); err != nil {
				t.Fatal(err)
			}
		}
		table := map[bool]string{true: "t", false: "w"}[route.ShardOf("t", groups) == groups[ahead]]
		l.mustRun(t, fmt.Sprintf("INSERT INTO %s (ts, b) VALUES (%d, 7); ALTER TABLE %[1]s SET TAG y = 'new'", table, now))
		r, err := newTestHost(t, l).run("SELECT * FROM st ORDER BY a") // forwards the fragments
		if err != nil {
			t.Fatal(err)
		}
		if got := lines(r); r.Rows != 2 || !strings.Contains(got, " 7 "+table+" new") {
			t.Errorf("got %q, want both rows, with the new column and tag of %s", got, table)
		}
		r.Close()
	}
}

// withCluster returns an engine with the configuration of e that runs on another cluster.
func withCluster(e *Engine, c Cluster) *Engine {
	config := e.config
	config.Boot += 100 // statement ids must not repeat
	return newEngine(config, c, e.log)
}
