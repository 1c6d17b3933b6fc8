package node

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/health/alerts"
	"github.com/tarbitrator/tarbitrator/node/health/history"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/query"
)

type runnerFunc func(statement string) error

func (f runnerFunc) Run(_ context.Context, _ access.Session, statement []byte) (*query.Result, error) {
	return &query.Result{}, f(string(statement))
}

func TestStatementsAreTimedByKind(t *testing.T) {
	times := newTimedRunner(new(history.Recorder), runnerFunc(func(s string) error {
		if strings.Contains(s, "wrong") {
			return errors.New("wrong")
		}
		return nil
	}))
	for _, s := range []string{"INSERT INTO t", "insert into u", "Select 1", "select wrong", "use d", ""} {
		_, _ = times.Run(t.Context(), access.Session{}, []byte(s))
	}
	m := api.Metrics(slog.New(slog.DiscardHandler), nil, times.seconds)
	w := httptest.NewRecorder()
	m.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	for _, want := range []string{
		`tnode_statement_seconds_count{kind="insert",outcome="done"} 2`,
		`tnode_statement_seconds_count{kind="select",outcome="done"} 1`,
		`tnode_statement_seconds_count{kind="select",outcome="failed"} 1`,
		`tnode_statement_seconds_count{kind="other",outcome="done"} 2`,
		`tnode_statement_seconds_count{kind="drop",outcome="done"} 0`,
	} {
		if !strings.Contains(w.Body.String(), want+"\n") {
			t.Errorf("missing %q in\n%s", want, w.Body)
		}
	}
}

// Failures caused by the cluster are counted separately from client errors.
func TestUnservedStatements(t *testing.T) {
	times := newTimedRunner(new(history.Recorder), runnerFunc(func(s string) error {
		switch s {
		case "wrong":
			return errors.New("wrong")
		case "full":
			return consensus.ErrBusy
		}
		return nil
	}))
	for _, s := range []string{"right", "wrong", "full"} {
		_, _ = times.Run(t.Context(), access.Session{}, []byte(s))
	}
	if n, last := times.unserved.Load(), times.lastUnserved.Load(); n != 1 || last == 0 || times.bytes.Load() != 14 {
		t.Errorf("%d unserved, last at %d, %d bytes; want 1, now, 14", n, last, times.bytes.Load())
	}
}

// The lag is that of the slowest data replica. The arbitrator receives few updates and is ignored.
func TestLag(t *testing.T) {
	self, other := id.UUID{1}, id.UUID{2}
	s := consensus.Status{Leader: self, Commit: 100, Members: []consensus.MemberStatus{
		{Member: consensus.Member{UUID: self}}, {Member: consensus.Member{UUID: other}, Match: 70}, {Member: consensus.Member{Witness: true}, Match: 3},
	}}
	if got := lag(s); got != 30 {
		t.Errorf("got %d, want 30", got)
	}
}

// A new master has no acknowledgement from the host that failed.
func TestLagAfterFailover(t *testing.T) {
	self, other := id.UUID{1}, id.UUID{2}
	for role, want := range map[consensus.Role]id.Index{
		consensus.RoleOffline:  10,
		consensus.RoleUnsynced: 100, // it responds, and needs a snapshot
	} {
		s := consensus.Status{
			Leader: self, Term: 2, Commit: 100,
			Terms:   terms.History{{Term: 1, First: 1, Last: 90}, {Term: 2, First: 91, Last: 100}},
			Members: []consensus.MemberStatus{{Member: consensus.Member{UUID: self}}, {Member: consensus.Member{UUID: other}, Role: role}},
		}
		if got := lag(s); got != want {
			t.Errorf("the lag of a replica that is %v is %d, want %d", role, got, want)
		}
	}
}

// The metrics show an alarm while it is active.
func TestAlarmMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var offline atomic.Bool
		log := slog.New(slog.DiscardHandler)
		n := &Node{alarms: &alerts.Monitor{Log: log, Check: func() ([]alarm.Finding, status.Overview) {
			if !offline.Load() {
				return nil, status.Overview{}
			}
			return []alarm.Finding{{Code: alarm.HostOffline, Object: "dnode 2"}}, status.Overview{}
		}}}
		metrics := api.Metrics(log, nil, api.Collectors{func(t *api.Scrape) { n.collectAlarms(t, publicObject) }})
		scrape := func() string {
			w := httptest.NewRecorder()
			metrics.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			return w.Body.String()
		}
		go n.alarms.Run(t.Context())

		time.Sleep(time.Minute)
		if got := scrape(); strings.Contains(got, "HOST_OFFLINE") || !strings.Contains(got, `tnode_alarms{level="warning"} 0`) {
			t.Errorf("metrics of a healthy cluster:\n%s", got)
		}
		offline.Store(true)
		time.Sleep(time.Hour)
		if got := scrape(); !strings.Contains(got, `tnode_alarm{code="HOST_OFFLINE",level="warning",object="dnode 2"} 1`) ||
			!strings.Contains(got, `tnode_alarms{level="warning"} 1`) {
			t.Errorf("the metrics do not show the alarm:\n%s", got)
		}
	})
}

func TestPublicObjectNamesNoDatabaseOrAccount(t *testing.T) {
	for object, want := range map[string]string{
		"database plant (user line2)":                  "database ***",
		"a missing or forbidden database (user line2)": "a missing or forbidden database",
		"alarm tank_full (late rows)":                  "alarm ***",
		"pipe twin":                                    "pipe twin",
	} {
		if got := publicObject(alarm.Finding{Object: object}); got != want {
			t.Errorf("%s: got %q, want %q", object, got, want)
		}
	}
}
