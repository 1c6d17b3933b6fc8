package status

import (
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// A database that is configured for two replicas and has one is not in sync, even if that replica
// is healthy.
func TestSafetyCountsConfiguredReplicas(t *testing.T) {
	view := &meta.View{Databases: []meta.Database{{Name: "d", Options: meta.Options{Replica: 2}}}}
	one := meta.Member{Replica: 1, Dnode: 1}
	for _, c := range []struct {
		name  string
		other []meta.Member
		raft  consensus.Mode
		want  consensus.Mode
	}{
		{"both", []meta.Member{{Replica: 2, Dnode: 2}}, consensus.ModeSync, consensus.ModeSync},
		{"both, one offline", []meta.Member{{Replica: 2, Dnode: 2}}, consensus.ModeAsync, consensus.ModeAsync},
		{"one alone", nil, consensus.ModeSync, consensus.ModeAsync},
		{"the other is being added", []meta.Member{{Replica: 2, Dnode: 2, Joining: true}}, consensus.ModeSync, consensus.ModeSyncRecover},
		{"the other leaves", []meta.Member{{Replica: 2, Dnode: 2, Leaving: true}}, consensus.ModeSync, consensus.ModeAsync},
		{"the arbitrator does not count", []meta.Member{{Replica: 3, Witness: true}}, consensus.ModeSync, consensus.ModeAsync},
		{"no master", nil, consensus.ModeUnknown, consensus.ModeUnknown},
	} {
		g := meta.Group{ID: 2, Database: "d", Members: append([]meta.Member{one}, c.other...)}
		row := GroupRow{Mode: c.raft}
		row.Missing, row.Joining = missingReplicas(g, view)
		if got := row.EffectiveMode(); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// If the leader of a database has a full disk, the cluster is not fully alive, although all hosts
// are online and every group has a leader.
func TestRefusals(t *testing.T) {
	full := []alarm.Finding{{Code: alarm.DiskFull}}
	for _, c := range []struct {
		name          string
		first, second []alarm.Finding
		alive         int
		want          map[id.Host][]string
	}{
		{"healthy", nil, nil, 1, map[id.Host][]string{}},
		{"the leader's disk is full", full, nil, 2, map[id.Host][]string{1: {"metadata", "database d"}}},
		{"the follower's disk is full", nil, full, 1, map[id.Host][]string{}},
		{"nearly", []alarm.Finding{{Code: alarm.DiskNearlyFull}}, nil, 1, map[id.Host][]string{}},
	} {
		members := []MemberRow{{Dnode: 1, Role: consensus.RoleMaster}, {Dnode: 2, Role: consensus.RoleSlave}}
		o := Overview{
			Master: 1, Dnodes: []DnodeRow{{ID: 1, Status: DnodeReady, Findings: c.first}, {ID: 2, Status: DnodeReady, Findings: c.second}},
			Metadata: GroupRow{Group: id.Mnode, Onlines: 2, Members: members},
			Groups:   []GroupRow{{Group: 2, Database: "d", Onlines: 2, Members: members}, {Group: 3, Database: "d", Onlines: 2, Members: members}},
		}
		if got := o.BlockedByDisk(); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
		if got := clusterAlive(o); got != c.alive {
			t.Errorf("%s: alive is %d, want %d", c.name, got, c.alive)
		}
	}
}

// A host that rejects only rows blocks writes to the vgroups where it is in sync, and to no others.
func TestRefusalsOfRows(t *testing.T) {
	as := func(r consensus.Role) []MemberRow { return []MemberRow{{Dnode: 1, Role: r}} }
	o := Overview{
		Dnodes:   []DnodeRow{{ID: 1, RefusesRows: true, Findings: []alarm.Finding{{Code: alarm.DiskFull}}}},
		Metadata: GroupRow{Group: id.Mnode, Members: as(consensus.RoleMaster)},
		Groups: []GroupRow{
			{Group: 2, Database: "led", Members: as(consensus.RoleMaster)},
			{Group: 3, Database: "followed", Members: as(consensus.RoleSlave)},
			{Group: 4, Database: "behind", Members: as(consensus.RoleUnsynced)},
			{Group: 5, Database: "elsewhere"},
		},
	}
	if got, want := o.BlockedByDisk()[1], []string{"database led", "database followed"}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
