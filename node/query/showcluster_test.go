package query

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/node/status"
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
