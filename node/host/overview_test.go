package host

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// While every group has an odd number of replicas, no host connects to the arbitrator. Its row
// gives that reason instead of only showing it as offline.
func TestUnusedArbitratorStatus(t *testing.T) {
	v := &mnode.View{
		Arbitrator: mnode.Arbitrator{EndPoint: "w:6042"},
		Groups:     []mnode.Group{{ID: 1, State: mnode.Formed, Members: []mnode.Member{{Replica: 1, Dnode: 1, UUID: id.UUID{1}}}}},
	}
	for _, c := range []struct{ what, want string }{
		{"every group is odd", "not in use: no group has an even number of replicas"},
		{"a group has it as a member", ""},
	} {
		h, _ := isolatedHost(v)
		row := h.arbitratorRow(time.Now(), v, nil)
		if row.Status != DnodeOffline || row.Reason != c.want {
			t.Errorf("%s: %s, %q, want offline, %q", c.what, row.Status, row.Reason, c.want)
		}
		v.Groups[0].Members = append(v.Groups[0].Members, mnode.Member{Replica: 2, Witness: true})
	}
}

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

// The age of a task does not depend on the clock of the host that reports it.
func TestAgeOfATask(t *testing.T) {
	h := hostWith(Config{Interval: time.Second}, &mnode.View{})
	asked := time.Now()
	h.handleReportReply(mnode.ReportResponse{Tasks: []mnode.Task{{What: "add replica", Since: asked.Add(-time.Hour), Age: 5 * time.Second}}}, asked)
	_, tasks := h.remarks()
	if len(tasks) != 1 || !tasks[0].Since.Equal(asked.Add(-5*time.Second)) {
		t.Errorf("got %+v, want it to have begun 5 s ago", tasks)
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
