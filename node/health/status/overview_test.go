package status

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The progress of a snapshot transfer is shown only for the replica that receives it.
func TestSnapshotProgress(t *testing.T) {
	members := []consensus.MemberStatus{
		{Member: consensus.Member{Replica: 1}},
		{Member: consensus.Member{Replica: 9}, CopyDone: 250, CopyBytes: 1000},
	}
	if got := snapshotProgress(9, members); got != (SnapshotProgress{250, 1000}) {
		t.Errorf("got %+v", got)
	}
	for _, r := range []id.Replica{1, 2} {
		if got := snapshotProgress(r, members); got != (SnapshotProgress{}) {
			t.Errorf("replica %d receives no snapshot, got %+v", r, got)
		}
	}
}

// A replica that is being added for a move does not degrade the cluster. A missing replica does.
func TestAliveDuringAMove(t *testing.T) {
	g := GroupRow{Members: []MemberRow{{Role: consensus.RoleMaster}, {Role: consensus.RoleSlave}, {Role: consensus.RoleUnsynced}}, Onlines: 2, Joining: 1}
	for missing, want := range []int{1, 2} {
		g.Missing = missing
		if got := clusterAlive(Overview{Master: 1, Groups: []GroupRow{g}}); got != want {
			t.Errorf("%d missing: SHOW CLUSTER ALIVE is %d, want %d", missing, got, want)
		}
	}
}
