package query

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
)

func code(err error) sql.Code {
	var e *sql.Error
	if errors.As(err, &e) {
		return e.Code
	}
	return 0
}

// isolatedHost has a replica with a table t, and cannot reach a leader.
type isolatedHost struct {
	*leaderlessGroup
	view     *meta.View
	upToDate bool
}

func (a *isolatedHost) View() *meta.View                            { return a.view }
func (a *isolatedHost) Refresh(context.Context) (*meta.View, error) { return a.view, nil }
func (a *isolatedHost) UpToDate(id.Group) bool                      { return a.upToDate }

// A right can depend on a table's super table. A lagging replica may have an older table of the
// same name, so the lookup must not use it.
func TestSuperTableLookupIgnoresStaleReplica(t *testing.T) {
	l := &leaderlessGroup{applyLimit: 9}
	l.open(t)
	a := &isolatedHost{leaderlessGroup: l, view: &meta.View{Databases: []meta.Database{{Name: "plant", Ready: true, Groups: []id.Group{2}}}}}
	e := newEngine(Config{}, a, slog.New(slog.DiscardHandler))
	if _, exists, err := e.router.LookupSuperTable(t.Context(), "plant", "t"); exists || err == nil {
		t.Errorf("lagging replica: got %v, %v, want an error", exists, err)
	}
	a.upToDate = true
	if _, exists, err := e.router.LookupSuperTable(t.Context(), "plant", "t"); !exists || err != nil {
		t.Errorf("up-to-date replica: got %v, %v, want the table", exists, err)
	}
}

// An account learns nothing about a super table by naming it in USING.
func TestUsingNeedsTheSuperTable(t *testing.T) {
	leader := newTestHost(t, nil)
	leader.mustRun(t, "CREATE STABLE secret (ts TIMESTAMP, salary INT) TAGS (k INT); CREATE STABLE granted (ts TIMESTAMP, v INT) TAGS (k INT); "+
		"CREATE TABLE mine USING granted TAGS (1) shared USING secret TAGS (1)")
	l := newTestHost(t, leader)
	l.catchUp(t)
	e := newEngine(Config{Boot: 78}, l, slog.New(slog.DiscardHandler))
	l.view.Users = slices.Insert(l.view.Users, 0, meta.User{Name: "joe", Grants: []meta.Grant{
		{Database: "d", Table: "dropped", Write: true}, {Database: "d", Table: "granted", Write: true}, {Database: "d", Table: "shared", Of: "secret", Write: true},
	}})
	for clause, want := range map[string]sql.Code{
		"mine USING granted": 0, "fresh USING granted": 0, "shared USING secret": 0,
		"mine USING secret": errcode.Denied, "mine USING nosuch": errcode.Denied, "granted USING secret": errcode.Denied,
		"dropped USING secret": errcode.Denied, "other USING secret": errcode.Denied,
	} {
		for _, statement := range []string{"INSERT INTO " + clause + " TAGS (1) VALUES (NOW, 1)", "CREATE TABLE IF NOT EXISTS " + clause + " TAGS (1)"} {
			_, err := e.Run(t.Context(), access.Session{User: "joe", Database: "d"}, []byte(statement))
			if code(err) != want || want == 0 && err != nil {
				t.Errorf("%s: got %v, want code %#x", statement, err, want)
			}
		}
	}
}

// CREATE DATABASE refuses a name with *, but an upgraded cluster may have one. It is no pattern.
func TestDatabaseNamedLikeAPattern(t *testing.T) {
	h, e := newHostPair(t, 0, 0)
	for _, name := range []string{"ship_*", "ship_a"} {
		h.addDatabase(t, name, "CREATE TABLE $.pumps (ts TIMESTAMP, flow INT)", "INSERT INTO $.pumps VALUES (NOW, 9)")
	}
	const statement = "SELECT flow FROM `ship_*`.pumps"
	if got := run(t, e, statement); len(got) != 1 {
		t.Errorf("got %q, want one row", got)
	}
	if _, err := e.Run(t.Context(), access.Session{User: "nobody"}, []byte(statement)); code(err) != errcode.Denied {
		t.Errorf("without a grant: got %v", err)
	}
}

func TestInsertByTbnameChecksEachTable(t *testing.T) {
	l := newTestHost(t, newSampleLeader(t))
	l.view.Users = append(l.view.Users, meta.User{Name: "u", Grants: []meta.Grant{{Database: "d", Table: "t", Of: "st", Write: true}}})
	for table, allowed := range map[string]bool{"t": true, "w": false, "fresh": false, "tank": false} {
		statement := "INSERT INTO d.st (tbname, ts) VALUES ('t', NOW) ('" + table + "', NOW)"
		_, err := l.engine.Run(t.Context(), access.Session{User: "u"}, []byte(statement))
		if allowed && err != nil || !allowed && code(err) != errcode.Denied {
			t.Errorf("%s: got %v", table, err)
		}
	}
}
