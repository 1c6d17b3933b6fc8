package disk

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

func TestAdviceOnDamage(t *testing.T) {
	for want, c := range map[string]struct {
		vnode.Damage
		alone bool
	}{
		"being repaired": {vnode.Damage{}, false},
		"bring back":     {vnode.Damage{Ranges: 1}, false},
		"ACCEPT LOSS":    {vnode.Damage{Ranges: 1}, true},
	} {
		if _, next := explainDamage(c.Damage, "d", c.alone); !strings.Contains(next, want) {
			t.Errorf("%+v: got %q, want %q", c, next, want)
		}
	}
}

// repairSources is a host with a running replica, and the directories of those that it has replaced.
type repairSources struct {
	Host
	running *vnode.Vnode
	stopped []string
}

func (h repairSources) View() *meta.View                       { return &meta.View{} }
func (h repairSources) AnyVnode(id.Group) (*vnode.Vnode, bool) { return h.running, true }
func (h repairSources) StoppedDirs(id.Group) ([]string, error) { return h.stopped, nil }

// A host must not answer "no such rows" from a new replica while its old files have them.
// ACCEPT LOSS would then give up rows that exist.
func TestRepairUsesTheCopyThatHasTheRows(t *testing.T) {
	discard := slog.New(slog.DiscardHandler)
	dir, log := t.TempDir(), &vtest.Log{}
	config := vnode.Config{Dir: dir, Group: vtest.Group, Cluster: vtest.Cluster}
	old, err := vnode.Open(config, 0, log, func() time.Time { return vtest.Now }, discard)
	vtest.Must(t, err)
	log.Replica = old
	vtest.Lead(t, old)
	vtest.WriteEach(t, old, vtest.CreateSensor("t"), vtest.InsertInto("t", 1, 1, 1))
	lost := store.DamagedRange{Series: store.Series(old.Table("t").ID), Span: store.AllTime, HLCTime: old.AppliedHLCTime()}
	request := store.RepairRequest{Ranges: []store.DamagedRange{lost}}

	check := func(name string, host repairSources, wantBlocks int) {
		t.Helper()
		r := &Repairer{Host: host, Log: discard}
		response, err := r.Serve(t.Context(), id.UUID{}, vtest.Group, request.Encode())
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		data, err := request.ParseResponse(response)
		if err != nil || len(data.Blocks) != wantBlocks {
			t.Errorf("%s: got %+v and %v, want %d blocks", name, data, err, wantBlocks)
		}
	}
	check("a replica with rows, and unusable old files", repairSources{running: old, stopped: []string{t.TempDir()}}, 1)

	vtest.Must(t, old.Close())
	empty, _ := replica.Leader(t, vnode.Config{})
	check("an empty replica, and old files", repairSources{running: empty, stopped: []string{dir}}, 1)
	check("only an empty replica", repairSources{running: empty}, 0)
}
