package query

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// pairHost is one of two hosts without Raft, timers or a network, for tests that use fake time or
// measure the heap. The first host leads the even groups, and the second the odd ones.
type pairHost struct {
	Cluster
	view      *meta.View
	group     id.Group
	replicas  map[id.Group]*vnode.Vnode // of both hosts
	other     *Engine
	forwards  atomic.Int64
	defined   atomic.Uint64
	leadsBoth atomic.Bool // this host also leads the other host's group
}

func (s *pairHost) View() *meta.View                            { return s.view }
func (s *pairHost) Refresh(context.Context) (*meta.View, error) { return s.view, nil }

func (s *pairHost) Vnode(g id.Group) (*vnode.Vnode, bool) {
	return s.replicas[g], g%2 == s.group%2 || s.leadsBoth.Load()
}

func (s *pairHost) leaderOf(g id.Group) *Engine {
	if g%2 == s.group%2 {
		return s.other.cluster.(*pairHost).other
	}
	return s.other
}

func (s *pairHost) Define(ctx context.Context, d command.Define) error {
	number := s.defined.Add(1)
	db, _ := s.view.Database(d.Database)
	for _, g := range db.Groups {
		if err := applyOrder(ctx, s.leaderOf(g), g, number, d); err != nil {
			return err
		}
	}
	return nil
}

// addDatabase adds a database of one vgroup, and runs statements in which $ stands for its name.
func (s *pairHost) addDatabase(t *testing.T, name string, statements ...string) {
	g := id.Group(2 + len(s.replicas))
	s.replicas[g] = replica.Open(t, g).Vnode
	s.view.Databases = append(s.view.Databases, meta.Database{Name: name, Groups: []id.Group{g}, Ready: true})
	slices.SortFunc(s.view.Databases, func(a, b meta.Database) int { return strings.Compare(a.Name, b.Name) })
	for _, statement := range statements {
		run(t, s.leaderOf(s.group), strings.ReplaceAll(statement, "$", "`"+name+"`"))
	}
}

func (s *pairHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	s.forwards.Add(1)
	answer, err := s.leaderOf(g).Handlers()[method](ctx, id.UUID{}, g, body)
	if len(answer) > route.MaxResponseBytes {
		return nil, fmt.Errorf("response of %d bytes is too large", len(answer))
	}
	return answer, err
}

// newHostPair creates two hosts with a super table st (v, s), and returns the first and its engine.
// Each host has one child table with the given number of rows, a millisecond apart.
func newHostPair(t testing.TB, memory int64, rows int) (*pairHost, *Engine) {
	t.Helper()
	view := &meta.View{Level: level.Newest, Databases: []meta.Database{{Name: "d", Groups: []id.Group{2, 3}, Ready: true}},
		Users: []meta.User{{Name: "root", Super: true}}}
	replicas := map[id.Group]*vnode.Vnode{2: replica.Open(t, 2).Vnode, 3: replica.Open(t, 3).Vnode}
	var both [2]*pairHost
	var engines [2]*Engine
	for i := range both {
		s := &pairHost{view: view, group: id.Group(2 + i), replicas: replicas}
		both[i], engines[i] = s, newEngine(Config{Boot: uint64(1 + i), Memory: memory, Zone: time.UTC}, s, slog.New(slog.DiscardHandler))
	}
	both[0].other, both[1].other = engines[1], engines[0]
	e := engines[0]
	run(t, e, "CREATE STABLE st (ts TIMESTAMP, v BIGINT, s VARCHAR(20)) TAGS (site INT)")
	for i, g := range []id.Group{2, 3} {
		name := "c"
		for route.ShardOf(name, view.Databases[0].Groups) != g {
			name += "c"
		}
		run(t, e, fmt.Sprintf("CREATE TABLE %s USING st TAGS (%d)", name, i))
		columns := []col.Column{{Name: "v", Type: col.TypeBigInt}, {Name: "s", Type: col.TypeVarchar, Length: 20}}
		const batchRows = 20_000
		for from := 0; from < rows; from += batchRows {
			r := col.NewRows(columns, batchRows)
			for n := from; n < min(rows, from+batchRows); n++ {
				r.Timestamps = append(r.Timestamps, start+int64(n))
				r.Columns[0].Ints = append(r.Columns[0].Ints, int64(n*7919%rows))
				r.Columns[1].AppendText(fmt.Sprint("text ", n%5))
			}
			if _, err := replicas[g].Write(t.Context(), op.Statement{Op: op.Insert{Tables: []op.TableRows{{Table: name, Rows: r}}}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	return both[0], e
}

var start = time.Now().Add(-time.Hour).UnixMilli()

// queryAll returns all rows of a statement as lines, and the number of pages.
func queryAll(t testing.TB, e *Engine, statement string) (lines []string, pages int, err error) {
	t.Helper()
	r, err := e.Run(t.Context(), access.Session{User: "root", Database: "d", Zone: time.UTC}, []byte(statement))
	if err != nil {
		return nil, 0, err
	}
	defer r.Close()
	cells := make([]string, len(r.Columns))
	for {
		pages++
		for i := range r.Rows {
			for c := range r.Columns {
				cells[c] = r.Columns[c].Value(i).SQL()
			}
			lines = append(lines, strings.Join(cells, " "))
		}
		more, err := r.Next(t.Context())
		if err != nil || !more {
			return lines, pages, err
		}
	}
}

func run(t testing.TB, e *Engine, statement string) []string {
	t.Helper()
	lines, _, err := queryAll(t, e, statement)
	if err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
	return lines
}

// shrink divides the size of the long tests under -short.
func shrink() int {
	if testing.Short() {
		return 4
	}
	return 1
}

// TestLongResults checks that results larger than a page, or than one response between hosts,
// are complete, ordered and limited correctly. With fake time, no statement reaches its deadline
// on a slow processor.
func TestLongResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rows := 250_000 / shrink()
		s, e := newHostPair(t, 0, rows)
		e.config.PageBytes /= shrink()
		checkStorageOrder(t, s, e, rows)
		checkLeaderChange(t, s, e, rows)
		checkSingleTable(t, e, rows)
		checkLimits(t, e, rows)
		checkSorted(t, e, rows)
		checkAggregated(t, e, rows)
	})
}

func checkStorageOrder(t *testing.T, s *pairHost, e *Engine, rows int) {
	before := s.forwards.Load()
	lines, pages, err := queryAll(t, e, "SELECT ts, v, s, site FROM st")
	if err != nil || len(lines) != 2*rows || pages < 12/shrink() || s.forwards.Load()-before < 2 {
		t.Fatalf("got %d rows in %d pages, %v, want %d", len(lines), pages, err, 2*rows)
	}
	slices.Sort(lines)
	if n := len(slices.Compact(lines)); n != 2*rows {
		t.Errorf("got %d duplicate rows", 2*rows-n)
	}
}

func checkLeaderChange(t *testing.T, s *pairHost, e *Engine, rows int) {
	r, err := e.Run(t.Context(), access.Session{User: "root", Database: "d"}, []byte("SELECT ts, v FROM st"))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	count, more := 0, true
	for ; more && err == nil; more, err = r.Next(t.Context()) {
		if count += r.Rows; count > rows*3/2 {
			s.leadsBoth.Store(true)
		}
	}
	s.leadsBoth.Store(false)
	if count != 2*rows || err != nil {
		t.Errorf("got %d rows, %v, want %d", count, err, 2*rows)
	}
}

func checkSingleTable(t *testing.T, e *Engine, rows int) {
	up := run(t, e, "SELECT ts FROM cc")
	down := run(t, e, "SELECT ts FROM cc ORDER BY ts DESC")
	if len(up) != rows || !slices.IsSorted(up) {
		t.Errorf("got %d rows, sorted: %v", len(up), slices.IsSorted(up))
	}
	if slices.Reverse(down); !slices.Equal(up, down) {
		t.Errorf("descending order returned different rows (%d in total)", len(down))
	}
}

func checkLimits(t *testing.T, e *Engine, rows int) {
	all := run(t, e, "SELECT ts, site FROM st")
	for _, c := range [][2]int{{10, 0}, {rows * 8 / 5, 5}, {3, rows - 1}, {rows * 6 / 5, rows * 6 / 5}, {5, 4 * rows}} {
		got := run(t, e, fmt.Sprintf("SELECT ts, site FROM st LIMIT %d OFFSET %d", c[0], c[1]))
		want := all[min(c[1], len(all)):min(c[0]+c[1], len(all))]
		if !slices.Equal(got, want) {
			t.Errorf("LIMIT %d OFFSET %d: got %d rows, want %d", c[0], c[1], len(got), len(want))
		}
	}
}

func checkSorted(t *testing.T, e *Engine, rows int) {
	got := run(t, e, "SELECT v FROM st ORDER BY v DESC, ts LIMIT 4 OFFSET 1")
	if want := strings.Fields(fmt.Sprint(rows-1, rows-2, rows-2, rows-3)); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := run(t, e, "SELECT v FROM st ORDER BY v"); len(got) != 2*rows || got[3] != "1" || got[2*rows-1] != fmt.Sprint(rows-1) {
		t.Errorf("got %d rows, the last %s", len(got), got[len(got)-1])
	}
	if got := run(t, e, "SELECT DISTINCT s FROM st ORDER BY s"); len(got) != 5 || got[4] != "'text 4'" {
		t.Errorf("distinct: got %v", got)
	}
}

func checkAggregated(t *testing.T, e *Engine, rows int) {
	// The partial states take several pages.
	got := run(t, e, "SELECT COUNT(*), MAX(v), MIN(s) FROM st INTERVAL(1a)")
	if want := fmt.Sprintf("2 %d 'text 4'", (rows-1)*7919%rows); len(got) != rows || got[0] != "2 0 'text 0'" || got[rows-1] != want {
		t.Errorf("got %d windows, the last %s", len(got), got[len(got)-1])
	}
}

func isNoMemory(err error) bool {
	var refusal interface{ SQLCode() uint16 }
	return errors.As(err, &refusal) && refusal.SQLCode() == 0x070B
}

// TestResultsAndMemory checks that a streamed result needs little memory regardless of its size,
// and that a materialized result is bounded by the host's budget.
func TestResultsAndMemory(t *testing.T) {
	rows, total := 350_000/shrink(), int64(40<<20/shrink())
	_, e := newHostPair(t, total, rows)
	e.config.PageBytes /= shrink()
	if got := run(t, e, "SELECT ts, v, s FROM st"); len(got) != 2*rows {
		t.Errorf("got %d rows, want %d", len(got), 2*rows)
	}
	for _, statement := range []string{"SELECT ts, v, s, -v, v + 1, v + 2, v + 3 FROM st ORDER BY v", "SELECT COUNT(*), MAX(v) FROM st INTERVAL(1a)", "SELECT DISTINCT ts, v, site FROM st"} {
		if _, _, err := queryAll(t, e, statement); !isNoMemory(err) {
			t.Errorf("%s: got %v, want an out-of-memory error", statement, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Begin must not wait
	if _, err := e.memory.Begin(ctx, "another", total, nil); err != nil {
		t.Errorf("some memory was not released: %v", err)
	}
}

// A task lists the super tables and reads their schemas in the vgroup that its host leads.
func TestTaskReadsSchemasLocally(t *testing.T) {
	host, first := newHostPair(t, 0, 0)
	for _, e := range []*Engine{first, host.other} {
		forwards := &e.cluster.(*pairHost).forwards
		forwards.Store(0)
		result, err := e.RunTask(t.Context(), access.Session{User: "root", Database: "d"}, "test", func(ctx context.Context, task *Task) error {
			_, err := task.Schema(ctx, task.SuperTables[0])
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		result.Close()
		if n := forwards.Load(); n > 0 {
			t.Errorf("%d calls went to the other host", n)
		}
	}
}
