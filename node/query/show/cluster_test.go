package show

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// TestSnapshotProgress checks how SHOW VGROUPS formats snapshot transfers.
func TestSnapshotProgress(t *testing.T) {
	g := status.GroupRow{Members: []status.MemberRow{{Dnode: 1}, {Dnode: 2}}}
	if got := snapshotProgress(g); got != "" {
		t.Errorf("no snapshot transfer: got %q", got)
	}
	g.Members[1].Snapshot = status.SnapshotProgress{Done: 450_000_000, Bytes: 1_000_000_000}
	if got, want := snapshotProgress(g), "dnode 2: 45 % of 1000 MB"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	g.Members[0].Snapshot = status.SnapshotProgress{Bytes: 1}
	if got, want := snapshotProgress(g), "dnode 1: 0 % of 1 MB, dnode 2: 45 % of 1000 MB"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// viewOnlyCluster has an overview without reports of hosts.
type viewOnlyCluster struct {
	Cluster
	view *meta.View
}

func (c *viewOnlyCluster) View() *meta.View { return c.view }

func (c *viewOnlyCluster) Refresh(context.Context) (*meta.View, error) { return c.view, nil }

func (c *viewOnlyCluster) Overview() status.Overview { return status.Overview{View: c.view} }

func TestOnlyASuperUserSeesTheTextOfAParkedDelete(t *testing.T) {
	const statement = "DELETE FROM s WHERE site = 'x'"
	c := &viewOnlyCluster{view: &meta.View{
		Users: []meta.User{{Name: "joe", Grants: []meta.Grant{{Read: true}}}, {Name: "root", Super: true}},
		Jobs:  []meta.Job{{ID: 7, Parked: "crash", Work: meta.Work{Kind: meta.JobDelete, Database: "d", Table: "s", Text: statement}}},
	}}
	l := New(Config{Cluster: c, Access: access.New(c, nil, time.Second, slog.New(slog.DiscardHandler))})
	for user, want := range map[string]string{"root": statement, "joe": ""} {
		r := l.showTransactions(access.Session{User: user})
		if got := r.Columns[len(r.Columns)-1].Value(0).Text; got != want {
			t.Errorf("%s sees %q, want %q", user, got, want)
		}
	}
}
