package node

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/status"
)

// This file moves leadership away from a host whose disk has lost rows that it cannot repair. Reads
// go to the leader, so they would fail although another replica has the rows. One goroutine runs
// transferDamaged, and keeps no state between checks. R44 is a rule of docs/internals/quorum.md.

// transferInterval is how often a host with damaged replicas tries to transfer their leadership.
const transferInterval = 5 * time.Second

// transferDamaged transfers leadership away while local replicas have damaged ranges that they cannot
// repair, for example because the disk rejects writes. If no other host is healthy, this host
// remains the leader.
func (n *Node) transferDamaged(ctx context.Context) error {
	for loop.Pause(ctx, transferInterval) == nil {
		damaged := n.damagedGroups()
		n.groups.DiskDamaged(len(damaged) > 0)
		if len(damaged) == 0 {
			continue
		}
		for _, t := range planTransfers(damaged, n.groups.Statuses(), n.healthyHosts(), len(n.host.View().CurrentDnodes())) {
			n.log.Warn("disk damaged; transferring leadership to another host", "group", t.Group, "to", t.to.UUID.Short())
			if err := n.groups.Transfer(ctx, t.Group, t.to.Replica); err != nil && ctx.Err() == nil {
				n.log.Warn("leader transfer failed", "group", t.Group, "err", err)
			}
		}
	}
	return nil
}

// leaderTransfer is a planned leader transfer: a group that this host leads, and the target member.
type leaderTransfer struct {
	consensus.Status
	to consensus.MemberStatus
}

// planTransfers plans the leader transfers of damaged groups to the healthy hosts. With two data
// hosts, all leaders follow the mnode leader (R44). If this host then leads the mnode, only that group
// is transferred, because any group transferred earlier would move back.
func planTransfers(damaged []id.Group, statuses []consensus.Status, healthy []id.UUID, dataHosts int) []leaderTransfer {
	led := slices.DeleteFunc(slices.Clone(statuses), func(s consensus.Status) bool { return s.Role != consensus.RoleMaster })
	if dataHosts <= 2 && slices.ContainsFunc(led, func(s consensus.Status) bool { return s.Group == id.Mnode }) {
		damaged = []id.Group{id.Mnode}
	}
	var list []leaderTransfer
	for _, s := range led {
		to := slices.IndexFunc(s.Members, func(m consensus.MemberStatus) bool {
			return m.Role == consensus.RoleSlave && !m.Witness && !m.Learner && slices.Contains(healthy, m.UUID)
		})
		// Without an arbitrator, the Raft library ensures that the target is up to date.
		safe := s.Mode == consensus.ModeSync || s.Arbitrator == consensus.ArbitratorNone
		if slices.Contains(damaged, s.Group) && safe && to >= 0 {
			list = append(list, leaderTransfer{s, s.Members[to]})
		}
	}
	return list
}

// healthyHosts returns the directories of the hosts that are ready and report no disk failure.
func (n *Node) healthyHosts() []id.UUID {
	v := n.host.View()
	var list []id.UUID
	for _, row := range n.host.Overview().Dnodes {
		if d, ok := v.Dnode(row.ID); ok && row.Status == status.DnodeReady && !diskFailing(row) {
			list = append(list, d.UUID)
		}
	}
	return list
}

// diskFailing reports whether d has a failing disk.
func diskFailing(d status.DnodeRow) bool {
	return slices.ContainsFunc(d.Findings, alarm.Finding.IsDiskFailure)
}

// damagedGroups returns the groups whose local replicas have damaged ranges that they cannot fetch.
func (n *Node) damagedGroups() (list []id.Group) {
	for _, v := range n.localVnodes() {
		if d := v.Damage(); d.Ranges > 0 {
			list = append(list, v.Group())
		}
	}
	return list
}
