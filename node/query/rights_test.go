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

// metadataCluster provides only metadata: view is this host's, and newest is the mnode leader's.
type metadataCluster struct {
	Cluster
	view, newest *mnode.View
	refreshes    int
}

func (c *metadataCluster) View() *mnode.View { return c.view }

func (c *metadataCluster) Refresh(context.Context) (*mnode.View, error) {
	c.refreshes++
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

// A right that was just granted through another host takes effect here. Without an mnode leader,
// the host uses its local metadata. Repeated denials cause at most ten refreshes per second.
func TestAllowRefreshesBeforeDenying(t *testing.T) {
	read := sql.Permission{Right: sql.RightRead, On: sql.TableName{Database: "plant", Name: "pumps"}}
	granted := withGrants(mnode.Grant{Database: "plant", Read: true})
	granted.Index = 2
	c := &metadataCluster{view: withGrants(), newest: granted}
	e := New(Config{}, c, slog.New(slog.DiscardHandler))
	joe, what := Session{User: "joe"}, &sql.Show{Kind: sql.ShowTables}
	if err := e.Allow(t.Context(), joe, what, read); err != nil || c.refreshes != 1 {
		t.Errorf("granted elsewhere: got %v after %d refreshes, want nil after 1", err, c.refreshes)
	}
	c.view, c.newest, c.refreshes = withGrants(), nil, 0
	e = New(Config{}, c, slog.New(slog.DiscardHandler))
	for range 100 {
		if err := e.Allow(t.Context(), joe, what, read); code(err) != CodeDenied {
			t.Fatalf("got %v, want a refusal", err)
		}
	}
	if c.refreshes > 10 {
		t.Errorf("100 denials caused %d refreshes", c.refreshes)
	}
}

func TestAllow(t *testing.T) {
	c := &metadataCluster{view: withGrants(mnode.Grant{Database: "plant", Read: true})}
	e := New(Config{}, c, slog.New(slog.DiscardHandler))
	for _, x := range []struct {
		name, user, database string
		need                 sql.Permission
		want                 sql.Code
	}{
		{"the database of the session", "joe", "plant", sql.Permission{Right: sql.RightRead, On: sql.TableName{Name: "pumps"}}, 0},
		{"another database", "joe", "ship", sql.Permission{Right: sql.RightRead, On: sql.TableName{Name: "pumps"}}, CodeDenied},
		{"no database", "joe", "", sql.Permission{Right: sql.RightRead, On: sql.TableName{Name: "pumps"}}, sql.CodeNoDatabase},
		{"zero permission", "joe", "plant", sql.Permission{}, CodeDenied},
		{"unknown right", "joe", "plant", sql.Permission{Right: 99}, CodeDenied},
		{"nobody", "ann", "plant", sql.Permission{Right: sql.RightNone}, CodeDenied},
		{"root", "root", "", sql.Permission{}, 0},
	} {
		if got := code(e.Allow(t.Context(), Session{User: x.user, Database: x.database}, &sql.Show{}, x.need)); got != x.want {
			t.Errorf("%s: got %#x, want %#x", x.name, got, x.want)
		}
	}
}

// isolatedHost has a replica with a table t, and cannot reach a leader.
type isolatedHost struct {
	*leaderlessGroup
	view     *mnode.View
	upToDate bool
}

func (a *isolatedHost) View() *mnode.View                            { return a.view }
func (a *isolatedHost) Refresh(context.Context) (*mnode.View, error) { return a.view, nil }
func (a *isolatedHost) UpToDate(id.Group) bool                       { return a.upToDate }

// A right can depend on a table's super table. A lagging replica may have an older table of the
// same name, so the lookup must not use it.
func TestSuperTableLookupIgnoresStaleReplica(t *testing.T) {
	l := &leaderlessGroup{applyLimit: 9}
	l.open(t)
	a := &isolatedHost{leaderlessGroup: l, view: &mnode.View{Databases: []mnode.Database{{Name: "plant", Ready: true, Groups: []id.Group{2}}}}}
	e := New(Config{}, a, slog.New(slog.DiscardHandler))
	if _, exists, err := e.router.LookupSuperTable(t.Context(), "plant", "t"); exists || err == nil {
		t.Errorf("lagging replica: got %v, %v, want an error", exists, err)
	}
	a.upToDate = true
	if _, exists, err := e.router.LookupSuperTable(t.Context(), "plant", "t"); !exists || err != nil {
		t.Errorf("up-to-date replica: got %v, %v, want the table", exists, err)
	}
}

// BenchmarkAllow measures the permission check that precedes parsing a table of an INSERT.
func BenchmarkAllow(b *testing.B) {
	c := &metadataCluster{view: withGrants(mnode.Grant{Database: "plant", Read: true, Write: true})}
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
type currentHost struct{ *testHost }

func (currentHost) UpToDate(id.Group) bool { return true }

// An account learns nothing about a super table by naming it in USING.
func TestUsingNeedsTheSuperTable(t *testing.T) {
	leader := newTestHost(t, nil)
	leader.mustRun(t, "CREATE STABLE secret (ts TIMESTAMP, salary INT) TAGS (k INT); CREATE STABLE guest (ts TIMESTAMP, v INT) TAGS (k INT); "+
		"CREATE TABLE mine USING guest TAGS (1) shared USING secret TAGS (1)")
	l := newTestHost(t, leader)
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
