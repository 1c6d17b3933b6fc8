package status

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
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

func TestClusterAlive(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*Overview)
		want   int
	}{
		{"healthy", func(*Overview) {}, 1},
		{"no vgroups", func(o *Overview) { o.Groups = nil }, 1},
		{"no vgroups and no mnode master", func(o *Overview) { o.Groups, o.Master = nil, 0 }, 0},
		{"no mnode master", func(o *Overview) { o.Master = 0 }, 2},
		{"no vgroup has a master", func(o *Overview) { o.Groups[0].Members[0].Role = consensus.RoleSlave }, 0},
		{"one of two has none", func(o *Overview) { o.Groups = append(o.Groups, GroupRow{}) }, 2},
		{"writes are blocked", func(o *Overview) { o.Groups[0].Blocked = true }, 2},
		{"a replica is not ready", func(o *Overview) { o.Groups[0].Onlines = 1 }, 2},
		{"a host is offline", func(o *Overview) { o.Dnodes[1].Status = DnodeOffline }, 2},
		{"the master's disk hangs", func(o *Overview) { o.Dnodes[0].Findings = []alarm.Finding{{Code: alarm.DiskHung}} }, 2},
	} {
		o := healthy()
		c.change(o)
		if got := clusterAlive(*o); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
	}
}

func TestGroupRow(t *testing.T) {
	progress := func(p *pairState, match id.Index) {
		p.a.Groups[1].Last, p.a.Groups[1].Members[0].Match, p.a.Groups[1].Members[1].Match = 100, 100, match
	}
	learner := func(match id.Index) func(*pairState) {
		return func(p *pairState) {
			progress(p, match)
			p.Groups[1].Members[1].Learner, p.a.Groups[1].Members[1].Role = true, core.RoleUnsynced
		}
	}
	for _, c := range []struct {
		name   string
		change func(*pairState)
		want   string // the roles of the members and learners, and the lag
	}{
		{"healthy", func(*pairState) {}, "[master slave] 0"},
		{"b lags", func(p *pairState) { progress(p, 93) }, "[master slave] 7"},
		{"b reports a lost replica", func(p *pairState) { p.b.Groups[1].Self = 9 }, "[master offline] 0"},
		{"b reports a fault", func(p *pairState) { p.b.Groups[1].Fault = "bad block" }, "[master offline] 0"},
		{"b has not joined Raft", func(p *pairState) { p.b.Groups[1].Formed = false }, "[master offline] 0"},
		{"b still claims to lead", func(p *pairState) { p.b.Groups[1].Role = core.RoleMaster }, "[master slave] 0"},
		{"b has just won", func(p *pairState) { p.a.Groups[1].Role, p.a.Groups[1].Leader = core.RoleSlave, uuidB }, "[slave master] 0"},
		{"a third host has replaced b as leader", func(p *pairState) {
			p.a.Groups[1].Role, p.a.Groups[1].Leader, p.b.Groups[1].Role = core.RoleSlave, id.UUID{7}, core.RoleMaster
		}, "[slave unsynced] 0"},
		{"this host knows no leader", func(p *pairState) {
			p.a.Groups[1].Role, p.a.Groups[1].Leader, p.b.Groups[1].Role = core.RoleUnsynced, id.UUID{}, core.RoleMaster
		}, "[unsynced master] 0"},
		{"a learner at the limit", learner(100 - maxLearnerLag), "[master slave] 0"},
		{"a learner beyond it", learner(99 - maxLearnerLag), "[master unsynced] 0"},
		{"a learner without entries", func(p *pairState) { learner(0)(p); p.a.Groups[1].Last = 1 }, "[master unsynced] 0"},
		{"a learner with a fault", func(p *pairState) { learner(100)(p); p.b.Groups[1].Fault = "bad block" }, "[master unsynced] 0"},
	} {
		p := healthyPair()
		c.change(p)
		g := p.overview().Groups[0]
		var roles []consensus.Role
		for _, m := range slices.Concat(g.Members, g.Learners) {
			roles = append(roles, m.Role)
		}
		if got := fmt.Sprintf("%v %d", roles, g.Lag); got != c.want || g.WaitingFor != "" {
			t.Errorf("%s: got %s, waiting for %q, want %s", c.name, got, g.WaitingFor, c.want)
		}
	}
}

func TestAgeOfReportsAndVgroups(t *testing.T) {
	in := Inputs{Interval: time.Second}
	for age, want := range map[time.Duration]bool{7 * time.Second: true, 7*time.Second + 1: false} {
		if got := in.isRecent(hostStatus{hasReport: true, age: age}); got != want {
			t.Errorf("a report of %v is recent: %t", age, got)
		}
	}
	for age, want := range map[time.Duration]bool{3*time.Second - 1: true, 3 * time.Second: false} {
		founders := []meta.Member{{Created: in.Now.Add(-age)}}
		if got := in.isNew(meta.Group{ID: 2, Founders: founders}); got != want || in.isNew(meta.Group{ID: id.Mnode, Founders: founders}) {
			t.Errorf("a vgroup of %v is new: %t; the metadata must never be", age, got)
		}
	}
}
