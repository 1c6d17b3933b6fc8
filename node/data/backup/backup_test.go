package backup

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// leavingHost has a replica that has left its group, and so gets no more entries. The host removes it at removeAt.
type leavingHost struct {
	Cluster
	replica  *vnode.Vnode
	removeAt time.Time
}

func (*leavingHost) View() *meta.View                              { return &meta.View{} }
func (h *leavingHost) Refresh(context.Context) (*meta.View, error) { return h.View(), nil }
func (*leavingHost) UpToDate(id.Group) bool                        { return false }

func (h *leavingHost) Vnode(id.Group) (*vnode.Vnode, bool) {
	if time.Now().Before(h.removeAt) {
		return h.replica, true
	}
	return nil, false
}

func (*leavingHost) Forward(_ context.Context, _ id.Group, method string, _ []byte) ([]byte, error) {
	if method == methodNewest {
		return (&route.Part{Affected: 1000}).Encode(), nil
	}
	return []byte("\x01the leader's rows"), nil
}

// follower is the log of a replica that does not lead.
type follower struct{}

func (follower) Read(_ context.Context, g id.Group) error { return &consensus.NotLeaderError{Group: g} }

func (f follower) Propose(ctx context.Context, g id.Group, _ []byte) (any, error) {
	return nil, f.Read(ctx, g)
}

func TestBackupSurvivesRemovalOfLocalReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		v, err := vnode.Open(vnode.Config{Dir: t.TempDir(), Cluster: 7, Group: 2}, 0, follower{}, time.Now, log)
		vtest.Must(t, err)
		defer v.Close()
		host := &leavingHost{replica: v, removeAt: time.Now().Add(5 * time.Second)}
		b := New(Config{MaxWait: 20 * time.Second}, host, route.New(host, time.UTC, 1), nil, log)

		var got strings.Builder
		err = b.send(t.Context(), meta.Database{}, 2, format.Known{}, &got, func() {})
		if err != nil || got.String() != "the leader's rows" {
			t.Errorf("got %q and %v, want the leader's rows", &got, err)
		}
	})
}
