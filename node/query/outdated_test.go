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
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// laggard is a host whose replicas are behind those of the host that leads all
// groups, which it reaches.
type laggard struct {
	Cluster
	view   *mnode.View
	leader *laggard // nil: this one leads
	engine *Engine
	groups map[id.Group]*replica
	led    bool // it led a moment ago and does not know better

	defined uint64
}

// replica is one of a laggard's, with the log of its group if it leads.
type replica struct {
	v       *vnode.Vnode
	entries []consensus.Entry
	seen    int // entries of the leader that it has applied
}

func (l *laggard) View() *mnode.View                            { return l.view }
func (l *laggard) Refresh(context.Context) (*mnode.View, error) { return l.view, nil }
func (l *laggard) Vnode(g id.Group) (*vnode.Vnode, bool)        { return l.groups[g].v, true }

func (l *laggard) Read(_ context.Context, g id.Group) error {
	if l.leader != nil && !l.led {
		return &consensus.NotLeaderError{Group: g}
	}
	return nil
}

func (l *laggard) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	return l.leader.engine.Handlers()[method](ctx, id.UUID{}, g, body)
}

func (l *laggard) Define(ctx context.Context, d mnode.Define) error {
	l.defined++
	for g := range l.groups {
		if err := carryOut(ctx, l.engine, g, l.defined, d); err != nil {
			return err
		}
	}
	return nil
}

// carryOut has a group carry a definition out, as the mnode's master does.
func carryOut(ctx context.Context, leader *Engine, g id.Group, number uint64, d mnode.Define) error {
	body, err := json.Marshal(mnode.Order{Number: number, Floor: number, Lenient: d.Lenient, Text: d.Text, Moment: d.Delete, Grace: d.Grace})
	if err != nil {
		return err
	}
	_, err = leader.Handlers()[host.MethodDefine](ctx, id.UUID{}, g, body)
	return err
}

// Propose puts an entry into the log. Of that of a former leader nobody tells it.
func (l *laggard) Propose(ctx context.Context, g id.Group, data []byte) (any, error) {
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

// catchUp gives the replicas all that the leader has.
func (l *laggard) catchUp(t *testing.T) {
	t.Helper()
	for g, r := range l.groups {
		log := l.leader.groups[g].entries
		if _, err := r.v.Apply(log[r.seen:]); err != nil {
			t.Fatal(err)
		}
		r.seen = len(log)
	}
}

func newLaggard(t *testing.T, leader *laggard) *laggard {
	t.Helper()
	groups := []id.Group{2, 3}
	l := &laggard{leader: leader, groups: map[id.Group]*replica{}, view: &mnode.View{
		Users:     []mnode.User{{Name: "root", Super: true}},
		Databases: []mnode.Database{{Name: "d", Options: mnode.DefaultOptions(), Ready: true, Groups: groups}},
	}}
	for _, g := range groups {
		v, err := vnode.Open(vnode.Config{Dir: t.TempDir(), Group: g, Cluster: 7, Keep: 1000 * 24 * time.Hour}, 0, l, time.Now, slog.New(slog.DiscardHandler))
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
		l.groups[g] = &replica{v: v}
		v.LeaderChanged(1, id.UUID{1}, leader == nil)
	}
	config := Config{Boot: 2, Zone: time.UTC}
	if leader != nil {
		config.Boot++
	}
	l.engine = New(config, l, slog.New(slog.DiscardHandler))
	return l
}

func (l *laggard) run(statement string) (*Result, error) {
	return l.engine.Run(context.Background(), Session{User: "root", Database: "d"}, []byte(statement))
}

// A host that lags takes an INSERT for a table that has other columns by now. What
// is stored, and what is refused, goes by the columns that the table has.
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
			name:   "a table that is gone",
			before: "CREATE TABLE t (ts TIMESTAMP, a INT)",
			after:  "DROP TABLE t",
			insert: "INSERT INTO t VALUES (NOW, 99)", want: "Table does not exist: t",
		},
		{
			name:   "a super table made anew",
			before: "CREATE TABLE st (ts TIMESTAMP, a INT, b INT) TAGS (x INT, y INT)",
			after:  "DROP TABLE st; CREATE TABLE st (ts TIMESTAMP, b INT, a INT) TAGS (y INT, x INT)",
			insert: "INSERT INTO c USING st TAGS (5, 6) VALUES (NOW, 99, 1)", query: "SELECT b, a, y, x FROM st", want: "99 1 5 6",
		},
		{
			name:   "a child of a super table made anew",
			before: "CREATE TABLE st (ts TIMESTAMP, a INT, b INT) TAGS (x INT); CREATE TABLE c USING st TAGS (1)",
			after:  "DROP TABLE st; CREATE TABLE st (ts TIMESTAMP, b INT, a INT) TAGS (x INT); CREATE TABLE c USING st TAGS (1)",
			insert: "INSERT INTO c VALUES (NOW, 99, 1)", query: "SELECT b, a FROM st", want: "99 1",
		},
		{
			name:   "several tables, one of them made anew",
			before: "CREATE TABLE t (ts TIMESTAMP, a INT, b INT); CREATE TABLE u (ts TIMESTAMP, a INT, b INT)",
			after:  "DROP TABLE t; CREATE TABLE t (ts TIMESTAMP, b INT, a INT)",
			insert: "INSERT INTO u VALUES (NOW, 5, 6) t VALUES (NOW, 99, 1)", query: "SELECT b, a FROM t", want: "99 1",
		},
		{ // t and v are in one group, w is in another
			name:   "several groups, one table made anew",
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
			leader := newLaggard(t, nil)
			behind := newLaggard(t, leader)
			leader.all(t, c.before)
			behind.catchUp(t)
			leader.all(t, c.after)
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
			for _, asked := range []*laggard{leader, behind} {
				r, err := asked.run(c.query)
				if err != nil {
					t.Fatal(err)
				}
				if got := lines(r); got != c.want {
					t.Errorf("%s after %s: got %q, want %q", c.query, c.insert, got, c.want)
				}
			}
		})
	}
}

func (l *laggard) all(t *testing.T, statements string) {
	t.Helper()
	for s := range strings.SplitSeq(statements, "; ") {
		if _, err := l.run(s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// lines is a result as text, a line for each row.
func lines(r *Result) string {
	var rows []string
	for row := range r.Rows {
		var cells []string
		for i := range r.Columns {
			switch v := r.Columns[i].Value(row); v.Type.Storage() {
			case sql.StoreBytes:
				cells = append(cells, v.Text)
			default:
				cells = append(cells, fmt.Sprint(v.Int))
			}
		}
		rows = append(rows, strings.Join(cells, " "))
	}
	return strings.Join(rows, "\n")
}

// Of a statement over two groups one is stored and the other refused: only that one
// is written again, and all rows are counted once.
func TestOnlyWhatWasRefusedIsWrittenAgain(t *testing.T) {
	leader := newLaggard(t, nil)
	behind := newLaggard(t, leader)
	groups := leader.view.Databases[0].Groups
	if shardOf("t", groups) == shardOf("w", groups) {
		t.Fatal("t and w are in one group: choose other names")
	}
	leader.all(t, "CREATE TABLE t (ts TIMESTAMP, a INT, b INT); CREATE TABLE w (ts TIMESTAMP, a INT, b INT)")
	behind.catchUp(t)
	leader.all(t, "DROP TABLE t; CREATE TABLE t (ts TIMESTAMP, b INT, a INT)")
	log := leader.groups[shardOf("w", groups)]
	before := len(log.entries)
	r, err := behind.run("INSERT INTO w VALUES (NOW, 5, 6) t VALUES (NOW, 99, 1)")
	if err != nil || r.Affected != 2 {
		t.Errorf("got %+v, %v, want 2 rows", r, err)
	}
	if n := len(log.entries) - before; n != 1 {
		t.Errorf("the rows of w are %d times in the log of their group", n)
	}
	leader.all(t, "DROP TABLE t")
	_, err = behind.run("INSERT INTO w VALUES (NOW, 5, 6) t VALUES (NOW, 99, 1)")
	var part *PartialError
	if !errors.As(err, &part) || part.Rows != 1 || len(part.Tables) != 1 || part.Tables[0] != "w" {
		t.Errorf("without t: got %v, want that the row of w is stored", err)
	}
}

// A super table was made anew, and one group has not heard of it yet: its columns are
// not taken for those of the others.
func TestSelectWhileOneGroupIsBehind(t *testing.T) {
	l := newLaggard(t, nil)
	l.all(t, "CREATE TABLE st (ts TIMESTAMP, a INT, b INT) TAGS (x INT); INSERT INTO t USING st TAGS (1) VALUES (NOW, 1, 99) w USING st TAGS (1) VALUES (NOW, 1, 99)")
	anew := []mnode.Define{
		{Drop: true, Text: "DROP STABLE st"},
		{Text: "CREATE STABLE st (ts TIMESTAMP, b INT, a INT) TAGS (x INT)"},
	}
	both := l.view.Databases[0].Groups
	for _, groups := range [][]id.Group{both[:1], both[1:]} {
		for i, d := range anew {
			if err := carryOut(t.Context(), l.engine, groups[0], 10+uint64(i), d); err != nil {
				t.Fatal(err)
			}
		}
		_, err := l.run("SELECT * FROM st")
		if behind := groups[0] == both[0]; behind != errors.Is(err, errAltered) {
			t.Errorf("with group %d made anew: got %v", groups[0], err)
		}
	}
}
