package query

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// newSampleLeader returns a leader with the plain table tank and the super table st, whose
// children t and w are in different groups.
func newSampleLeader(t *testing.T) *testHost {
	l := newTestHost(t, nil)
	l.mustRun(t, "CREATE TABLE tank (ts TIMESTAMP, v INT, note VARCHAR(4)); CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (site VARCHAR(4), line INT); "+
		"INSERT INTO tank VALUES (NOW - 2h, 1, 'a') (NOW, 2, 'b') t USING st TAGS ('quay', 1) VALUES (NOW - 2h, 3) (NOW, 4) "+
		"w USING st TAGS ('mill', 2) VALUES (NOW - 2h, 5) (NOW, 6)")
	return l
}

// script runs lines of the form "statement => result". The result is the rows, the number of
// affected rows, or an error code.
func (l *testHost) script(t *testing.T, script string) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(script)) {
		statement, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
		var got string
		r, err := l.run(statement)
		switch {
		case err != nil:
			got = fmt.Sprintf("0x%04X", outcome.Coded(err).Code)
		case r.Columns != nil:
			got = strings.ReplaceAll(lines(r), "\n", ", ")
			r.Close()
		default:
			got = fmt.Sprint(r.Affected)
		}
		if got != want {
			t.Errorf("%s: got %s (%v), want %s", statement, got, err, want)
		}
	}
}

// A request whose deadline passes while its condition is evaluated must leave the result to the
// retry. The retry here has a condition that matches nothing, which shows that it is not evaluated.
func TestSlowDeleteFinishesOnRetry(t *testing.T) {
	l := newSampleLeader(t)
	order := func(condition meta.SQL) command.Define {
		return command.Define{Text: "DELETE FROM st WHERE " + condition, Delete: meta.EvalTime{Now: 1, Zone: "UTC"}}
	}
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	for g := range l.groups {
		_ = applyOrder(expired, l.engine, g, 10, order("site LIKE '%i%l'")) // it may fail or succeed
		if err := applyOrder(t.Context(), l.engine, g, 10, order("site = 'none'")); err != nil {
			t.Fatal(err)
		}
	}
	l.script(t, "SELECT v FROM st ORDER BY v => 3, 4")
}

// retryingHost sends every forwarded request twice, as if the first response was lost.
type retryingHost struct {
	replicalessHost
	between func()
}

func (r *retryingHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	_, _ = r.testHost.Forward(ctx, g, method, body)
	r.between()
	return r.testHost.Forward(ctx, g, method, body)
}

func TestRepeatedChangeRunsOnce(t *testing.T) {
	leader := newSampleLeader(t)
	r := &retryingHost{replicalessHost{testHost: newTestHost(t, leader)}, func() { leader.mustRun(t, "INSERT INTO tank (ts, v) VALUES (TODAY(), 9)") }}
	r.view, r.engine = leader.view, newEngine(Config{Boot: 77}, r, slog.New(slog.DiscardHandler))
	r.script(t, "ALTER TABLE tank DROP COLUMN note => 0\nDELETE FROM tank => 3")
	leader.script(t, "SELECT v FROM tank => 9")
}

// An INSERT names more than route.MaxAttempts tables, and its coordinator has a stale schema for all
// of them.
func TestInsertManyTablesWithStaleSchemas(t *testing.T) {
	leader := newSampleLeader(t)
	behind, b := newTestHost(t, leader), &replicalessHost{testHost: newTestHost(t, leader)}
	b.engine = newEngine(Config{Boot: 77}, b, slog.New(slog.DiscardHandler))
	insert := func(each string) string {
		s := "INSERT INTO"
		for i := range 3 * route.MaxAttempts {
			s += fmt.Sprintf(" c%d %s", i, each)
		}
		return s
	}
	b.mustRun(t, insert("USING st TAGS ('a', 1) VALUES (NOW, 1)")+"; "+insert("VALUES (NOW, 1)"))
	behind.catchUp(t)
	leader.mustRun(t, "ALTER STABLE st ADD COLUMN more INT; ALTER STABLE st DROP TAG site")
	for _, host := range []*testHost{behind, b.testHost} {
		host.mustRun(t, insert("VALUES (NOW, 1, 2)")+"; "+insert("USING st TAGS (1) VALUES (NOW, 1, 2)"))
	}
}

func TestSelectWaitsForAnAlter(t *testing.T) {
	leader := newSampleLeader(t)
	alter := func(g id.Group) {
		if err := applyOrder(t.Context(), leader.engine, g, 10, command.Define{Text: "ALTER STABLE st ADD COLUMN more INT"}); err != nil {
			t.Error(err)
		}
	}
	alter(2)
	var calls atomic.Int32 // the groups are asked concurrently
	r := &retryingHost{replicalessHost{testHost: newTestHost(t, leader)}, func() {
		if calls.Add(1) == 3 { // both groups have answered once
			alter(3)
		}
	}}
	r.engine = newEngine(Config{Boot: 77}, r, slog.New(slog.DiscardHandler))
	got, err := r.run("SELECT * FROM st")
	if err != nil {
		t.Fatal(err)
	}
	defer got.Close()
	if len(got.Columns) != 5 {
		t.Errorf("got %+v, want five columns", got)
	}
}
