package host

import (
	"log/slog"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// A host that closes its way back must not write what the others can't read yet.
func TestWayBackClosesWithoutTheCluster(t *testing.T) {
	r, err := OpenRecord(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	h := &Host{record: r, log: slog.New(slog.DiscardHandler)}
	if h.followLevel(&mnode.View{Level: level.Trash}); !h.WayBack().IsOpen() {
		t.Fatal("closed from the start")
	}
	if err := h.WayBack().Close("a test"); err != nil {
		t.Fatal(err)
	}
	for l := level.Trash; l <= level.Files; l++ {
		if h.followLevel(&mnode.View{Level: l}); r.level() != l || r.get().Level != level.Files {
			t.Errorf("the cluster has level %d and the directory needs %d, want %d and %d", r.level(), r.get().Level, l, level.Files)
		}
	}
}
