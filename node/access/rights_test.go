package access

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// metadataCluster provides only metadata: view is this host's, and newest is the mnode leader's.
type metadataCluster struct {
	route.Cluster
	view, newest *meta.View
	refreshes    int
}

func (c *metadataCluster) View() *meta.View { return c.view }

func (c *metadataCluster) Refresh(context.Context) (*meta.View, error) {
	c.refreshes++
	if c.newest == nil {
		return nil, errors.New("no master")
	}
	c.view = c.newest
	return c.view, nil
}

func withGrants(grants ...meta.Grant) *meta.View {
	return &meta.View{Users: []meta.User{{Name: "joe", Enabled: true, Grants: grants}, {Name: "root", Super: true}}}
}

// A right that was just granted through another host takes effect here. Without an mnode leader,
// the host uses its local metadata. Repeated denials cause at most ten refreshes per second.
func TestAllowRefreshesBeforeDenying(t *testing.T) {
	read := sql.Permission{Right: sql.RightRead, On: sql.TableName{Database: "plant", Name: "pumps"}}
	granted := withGrants(meta.Grant{Database: "plant", Read: true})
	granted.Index = 2
	c := &metadataCluster{view: withGrants(), newest: granted}
	e := newController(c, slog.New(slog.DiscardHandler))
	joe, what := Session{User: "joe"}, &sql.Show{Kind: sql.ShowTables}
	if err := e.Allow(t.Context(), joe, what, read); err != nil || c.refreshes != 1 {
		t.Errorf("granted elsewhere: got %v after %d refreshes, want nil after 1", err, c.refreshes)
	}
	c.view, c.newest, c.refreshes = withGrants(), nil, 0
	e = newController(c, slog.New(slog.DiscardHandler))
	for range 100 {
		if err := e.Allow(t.Context(), joe, what, read); code(err) != errcode.Denied {
			t.Fatalf("got %v, want a refusal", err)
		}
	}
	if c.refreshes > 10 {
		t.Errorf("100 denials caused %d refreshes", c.refreshes)
	}
}

func TestAllow(t *testing.T) {
	c := &metadataCluster{view: withGrants(meta.Grant{Database: "plant", Read: true})}
	e := newController(c, slog.New(slog.DiscardHandler))
	for _, x := range []struct {
		name, user, database string
		need                 sql.Permission
		want                 sql.Code
	}{
		{"the database of the session", "joe", "plant", sql.Permission{Right: sql.RightRead, On: sql.TableName{Name: "pumps"}}, 0},
		{"another database", "joe", "ship", sql.Permission{Right: sql.RightRead, On: sql.TableName{Name: "pumps"}}, errcode.Denied},
		{"no database", "joe", "", sql.Permission{Right: sql.RightRead, On: sql.TableName{Name: "pumps"}}, errcode.DatabaseNotChosen},
		{"zero permission", "joe", "plant", sql.Permission{}, errcode.Denied},
		{"unknown right", "joe", "plant", sql.Permission{Right: 99}, errcode.Denied},
		{"nobody", "ann", "plant", sql.Permission{Right: sql.RightNone}, errcode.Denied},
		{"root", "root", "", sql.Permission{}, 0},
	} {
		if got := code(e.Allow(t.Context(), Session{User: x.user, Database: x.database}, &sql.Show{}, x.need)); got != x.want {
			t.Errorf("%s: got %#x, want %#x", x.name, got, x.want)
		}
	}
}

// BenchmarkAllow measures the permission check that precedes parsing a table of an INSERT.
func BenchmarkAllow(b *testing.B) {
	c := &metadataCluster{view: withGrants(meta.Grant{Database: "plant", Read: true, Write: true})}
	e := newController(c, slog.New(slog.DiscardHandler))
	needs := []sql.Permission{{Right: sql.RightWrite, On: sql.TableName{Database: "plant", Name: "pumps"}}}
	what := &sql.Insert{}
	b.ReportAllocs()
	for b.Loop() {
		if err := e.Allow(b.Context(), Session{User: "joe"}, what, needs...); err != nil {
			b.Fatal(err)
		}
	}
}

func code(err error) sql.Code {
	var e *sql.Error
	if errors.As(err, &e) {
		return e.Code
	}
	return 0
}

func newController(c route.Cluster, log *slog.Logger) *Controller {
	return New(c, route.New(c, time.UTC, 1), time.Second, log)
}
