package query

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// recordCluster is a cluster of which only the record matters: what this host has of it, and
// what its master has.
type recordCluster struct {
	Cluster
	view, newest *mnode.View
	asked        int
}

func (c *recordCluster) View() *mnode.View { return c.view }

func (c *recordCluster) Refresh(context.Context) (*mnode.View, error) {
	c.asked++
	if c.newest == nil {
		return nil, errors.New("no master")
	}
	c.view = c.newest
	return c.view, nil
}

func withGrants(grants ...mnode.Grant) *mnode.View {
	return &mnode.View{Users: []mnode.User{{Name: "joe", Enabled: true, Grants: grants}, {Name: "root", Super: true}}}
}

func code(err error) sql.Code {
	var e *sql.Error
	if errors.As(err, &e) {
		return e.Code
	}
	return 0
}

// A right that was granted on another host a moment ago counts here; without a master
// this host goes by what it knows, and whoever is refused again and again makes it ask
// no more than ten times a second.
func TestAllowAsksBeforeItRefuses(t *testing.T) {
	read := sql.Permission{Right: sql.RightRead, On: sql.TableName{Database: "plant", Name: "pumps"}}
	granted := withGrants(mnode.Grant{Database: "plant", Read: true})
	granted.Index = 2
	c := &recordCluster{view: withGrants(), newest: granted}
	e := New(Config{}, c, slog.New(slog.DiscardHandler))
	joe, what := Session{User: "joe"}, &sql.Show{Kind: sql.ShowTables}
	if err := e.Allow(t.Context(), joe, what, read); err != nil || c.asked != 1 {
		t.Errorf("granted elsewhere: got %v after %d questions, want it allowed after one", err, c.asked)
	}
	c.view, c.newest, c.asked = withGrants(), nil, 0
	e = New(Config{}, c, slog.New(slog.DiscardHandler))
	for range 100 {
		if err := e.Allow(t.Context(), joe, what, read); code(err) != CodeDenied {
			t.Fatalf("got %v, want a refusal", err)
		}
	}
	if c.asked > 10 {
		t.Errorf("100 refusals asked the master %d times", c.asked)
	}
}

func TestAllow(t *testing.T) {
	c := &recordCluster{view: withGrants(mnode.Grant{Database: "plant", Read: true})}
	e := New(Config{}, c, slog.New(slog.DiscardHandler))
	for _, x := range []struct {
		name, user, database string
		need                 sql.Permission
		want                 sql.Code
	}{
		{"the database of the session", "joe", "plant", sql.Permission{Right: sql.RightRead, On: sql.TableName{Name: "pumps"}}, 0},
		{"another one", "joe", "ship", sql.Permission{Right: sql.RightRead, On: sql.TableName{Name: "pumps"}}, CodeDenied},
		{"none at all", "joe", "", sql.Permission{Right: sql.RightRead, On: sql.TableName{Name: "pumps"}}, sql.CodeNoDatabase},
		{"a need that says nothing", "joe", "plant", sql.Permission{}, CodeDenied},
		{"a right that there is not", "joe", "plant", sql.Permission{Right: 99}, CodeDenied},
		{"nobody", "ann", "plant", sql.Permission{Right: sql.RightNone}, CodeDenied},
		{"root", "root", "", sql.Permission{}, 0},
	} {
		if got := code(e.Allow(t.Context(), Session{User: x.user, Database: x.database}, &sql.Show{}, x.need)); got != x.want {
			t.Errorf("%s: got %#x, want %#x", x.name, got, x.want)
		}
	}
}

// away is a host that has a replica with a table t, and reaches no master.
type away struct {
	*lostGroup
	view     *mnode.View
	upToDate bool
}

func (a *away) View() *mnode.View                            { return a.view }
func (a *away) Refresh(context.Context) (*mnode.View, error) { return a.view, nil }
func (a *away) UpToDate(id.Group) bool                       { return a.upToDate }

// What a table is made of decides on a right. A replica that was away may know another
// table of that name.
func TestOldReplicaGivesNoRight(t *testing.T) {
	l := &lostGroup{keeps: 9}
	l.open(t)
	a := &away{lostGroup: l, view: &mnode.View{Databases: []mnode.Database{{Name: "plant", Ready: true, Groups: []id.Group{2}}}}}
	e := New(Config{}, a, slog.New(slog.DiscardHandler))
	if _, exists, err := e.lookupSuperTable(t.Context(), "plant", "t"); exists || err == nil {
		t.Errorf("a replica that lacks something is believed: %v, %v", exists, err)
	}
	a.upToDate = true
	if _, exists, err := e.lookupSuperTable(t.Context(), "plant", "t"); !exists || err != nil {
		t.Errorf("one that lacks nothing is asked in vain: %v, %v", exists, err)
	}
}

// What each table of an INSERT costs before it is read.
func BenchmarkAllow(b *testing.B) {
	c := &recordCluster{view: withGrants(mnode.Grant{Database: "plant", Read: true, Write: true})}
	e := New(Config{}, c, slog.New(slog.DiscardHandler))
	needs := []sql.Permission{{Right: sql.RightWrite, On: sql.TableName{Database: "plant", Name: "pumps"}}}
	what := &sql.Insert{}
	b.ReportAllocs()
	for b.Loop() {
		if err := e.Allow(b.Context(), Session{User: "joe"}, what, needs...); err != nil {
			b.Fatal(err)
		}
	}
}

// currentHost is a host whose replicas are up to date.
type currentHost struct{ *laggard }

func (currentHost) UpToDate(id.Group) bool { return true }

// An account learns nothing about a super table by naming it in USING.
func TestUsingNeedsTheSuperTable(t *testing.T) {
	leader := newLaggard(t, nil)
	leader.all(t, "CREATE STABLE secret (ts TIMESTAMP, salary INT) TAGS (k INT); CREATE STABLE guest (ts TIMESTAMP, v INT) TAGS (k INT); "+
		"CREATE TABLE mine USING guest TAGS (1) shared USING secret TAGS (1)")
	l := newLaggard(t, leader)
	l.catchUp(t)
	e := New(Config{Boot: 78}, currentHost{l}, slog.New(slog.DiscardHandler))
	l.view.Users = slices.Insert(l.view.Users, 0, mnode.User{Name: "joe", Grants: []mnode.Grant{
		{Database: "d", Table: "dropped", Write: true}, {Database: "d", Table: "guest", Write: true}, {Database: "d", Table: "shared", Of: "secret", Write: true},
	}})
	for clause, want := range map[string]sql.Code{
		"mine USING guest": 0, "fresh USING guest": 0, "shared USING secret": 0,
		"mine USING secret": CodeDenied, "mine USING nosuch": CodeDenied, "guest USING secret": CodeDenied,
		"dropped USING secret": CodeDenied, "other USING secret": CodeDenied,
	} {
		for _, statement := range []string{"INSERT INTO " + clause + " TAGS (1) VALUES (NOW, 1)", "CREATE TABLE IF NOT EXISTS " + clause + " TAGS (1)"} {
			_, err := e.Run(t.Context(), Session{User: "joe", Database: "d"}, []byte(statement))
			if code(err) != want || want == 0 && err != nil {
				t.Errorf("%s: got %v, want code %#x", statement, err, want)
			}
		}
	}
}
