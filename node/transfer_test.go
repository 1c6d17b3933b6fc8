package node

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// TestPlanTransfers checks which groups a host with a damaged replica of group 3 transfers, and to
// which member.
func TestPlanTransfers(t *testing.T) {
	here, b, c := id.UUID{1}, id.UUID{2}, id.UUID{3}
	member := func(r id.Replica, u id.UUID, role consensus.Role) consensus.MemberStatus {
		return consensus.MemberStatus{Member: consensus.Member{Replica: r, UUID: u}, Role: role}
	}
	group := func(g id.Group, role consensus.Role, mode consensus.Mode, others ...consensus.MemberStatus) consensus.Status {
		feed := consensus.ArbitratorIdle
		if len(others) == 2 {
			feed = consensus.ArbitratorNone // an odd group has no arbitrator
		}
		return consensus.Status{Group: g, Role: role, Mode: mode, Arbitrator: feed, Members: append(others, member(1, here, role))}
	}
	const leads, follows = consensus.RoleMaster, consensus.RoleSlave
	onB, lags := member(2, b, follows), member(2, b, consensus.RoleUnsynced)
	for _, x := range []struct {
		name    string
		groups  []consensus.Status
		healthy []id.UUID
		want    string
	}{
		{"leads all groups: metadata first", []consensus.Status{group(1, leads, consensus.ModeSync, onB), group(3, leads, consensus.ModeSync, onB)}, []id.UUID{b}, "1 to 2"},
		{"another host leads the metadata", []consensus.Status{group(1, follows, 0, onB), group(2, leads, consensus.ModeSync, onB), group(3, leads, consensus.ModeSync, onB)}, []id.UUID{b}, "3 to 2"},
		{"leads no group", []consensus.Status{group(1, follows, 0, onB), group(3, follows, 0, onB)}, []id.UUID{b}, ""},
		{"the other host's disk is damaged, too", []consensus.Status{group(3, leads, consensus.ModeSync, onB)}, nil, ""},
		{"metadata cannot be transferred, so no other group is", []consensus.Status{group(1, leads, consensus.ModeAsync, onB), group(3, leads, consensus.ModeSync, onB)}, []id.UUID{b}, ""},
		{"three replicas, one offline", []consensus.Status{group(3, leads, consensus.ModeAsync, member(3, c, consensus.RoleOffline), onB)}, []id.UUID{b}, "3 to 2"},
		{"the other replica lags", []consensus.Status{group(3, leads, consensus.ModeSyncRecover, lags)}, []id.UUID{b}, ""},
	} {
		got := ""
		for _, g := range planTransfers([]id.Group{3}, x.groups, x.healthy, 2) {
			got += fmt.Sprintf("%d to %d", g.Group, g.to.Replica)
		}
		if got != x.want {
			t.Errorf("%s: got %q, want %q", x.name, got, x.want)
		}
	}
	// With three hosts, leaders do not follow the mnode, which may be unable to move.
	groups := []consensus.Status{group(1, leads, consensus.ModeSync), group(3, leads, consensus.ModeSync, onB)}
	if got := planTransfers([]id.Group{3}, groups, []id.UUID{b}, 3); len(got) != 1 || got[0].Group != 3 {
		t.Errorf("three hosts: got %v, want a transfer of group 3", got)
	}
}
