package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/status"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file has the host's share of handling damaged ranges, which are rows that a disk has lost.
// The vnodes do the repairs. The host lets them fetch data from other replicas, reports the damage
// and the scrub's progress, and moves leadership away from replicas that cannot be repaired. The
// file keeps no state. R44 is a rule of docs/internals/quorum.md.

// methodRepair fetches repair data for damaged ranges from any replica. See docs/internals/format/store.md.
const methodRepair = "vgroup.patch"

// repairPeers returns a methodRepair client for each data replica of g on another host.
func (n *Node) repairPeers(g id.Group) (list []vnode.Peer) {
	group, _ := n.host.View().Group(g)
	for _, m := range group.Members {
		if m.Witness || m.UUID == n.host.Self() {
			continue
		}
		list = append(list, func(ctx context.Context, request []byte) ([]byte, error) {
			answer, err := n.host.Ask(ctx, m.UUID, g, methodRepair, request)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", dnodeName(m.Dnode), err)
			}
			return answer, nil
		})
	}
	return list
}

func (n *Node) serveRepair(_ context.Context, _ id.UUID, g id.Group, request []byte) ([]byte, error) {
	s, ok := n.host.Shard(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	return s.(*vnode.Vnode).RepairData(request) // openShard returns no other type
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

// damageFindings returns a finding for each local replica with damaged files.
func (n *Node) damageFindings() (found []alarm.Finding) {
	for _, v := range n.localVnodes() {
		if d := v.Damage(); d.Problem != "" {
			g, _ := n.host.View().Group(v.Group())
			f := alarm.Finding{Code: alarm.DiskDamaged, Object: fmt.Sprintf("vgroup %d on %s", v.Group(), n.name())}
			f.Description, f.Action = explainDamage(d, g.Database, len(n.repairPeers(v.Group())) == 0)
			found = append(found, f)
		}
	}
	return found
}

// explainDamage returns the alarm text and remedy for a damaged replica. It suggests a DELETE
// only if there is no other replica, because a DELETE applies to all replicas.
func explainDamage(d vnode.Damage, database string, singleReplica bool) (description, action string) {
	if d.Ranges == 0 {
		return d.Problem, "nothing yet: the file is being repaired. If this persists, see the log of that host for the reason; if it recurs, check the disk"
	}
	l := d.First
	description = l.String()
	if d.Ranges > 1 {
		description += fmt.Sprintf(", and %d more such ranges,", d.Ranges-1)
	}
	description += fmt.Sprintf(" cannot be read or fetched (%s); all others are served. %s", d.Reason, d.Problem)
	switch {
	case !singleReplica && d.SnapshotBlocked:
		action = "the other host is waiting for a snapshot from this one, so waiting does not help. It may have the only good rows, and the snapshot will replace them: " +
			"save its data directory before you delete anything; see docs/guides/disks.md#each-host-waits-for-the-other"
	case !singleReplica:
		action = "keep this disk, and bring back the other host if it is offline: the rows are then fetched from there. " +
			"If no host has them, see docs/guides/disks.md#a-disk-has-changed-or-lost-rows"
	case l.Dropped:
		action = "nothing: the table is dropped, and this alarm clears when it is purged (SHOW DROPPED TABLES)"
	default:
		action = fmt.Sprintf("there is no other replica of this vgroup. If the disk does not recover, give up that range and restore it from a backup "+
			"(docs/guides/disks.md#a-disk-has-changed-or-lost-rows): DELETE FROM `%s`.`%s` WHERE `%s` >= '%s' AND `%s` <= '%s'", database, l.Table, l.Time, l.First, l.Time, l.Last)
	}
	return description, action
}

// scrubProgress returns this host's scrub progress.
func (n *Node) scrubProgress() plan.Scrub {
	p := n.scrubber.Progress()
	p.Repaired = n.disk.Stores().Repaired()
	return p
}

func (n *Node) collectScrub(t *api.Scrape) {
	p := n.scrubProgress()
	t.Gauge("tnode_scrub_bytes", "Approximate total bytes that the running scrub has to read; 0 if none is running.").Sample(float64(p.Bytes))
	t.Gauge("tnode_scrub_done_bytes", "Bytes that the running scrub has read.").Sample(float64(p.Done))
	t.Gauge("tnode_scrub_end_time_seconds", "End time of the last complete scrub; 0 if none has completed since this process started.").Sample(float64(max(0, p.Ended.Unix())))
	t.Counter("tnode_repaired_files_total", "Damaged files that were rewritten.").Sample(float64(p.Repaired))
}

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
		for _, t := range planTransfers(damaged, n.groups.Statuses(), n.healthyHosts()) {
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
// hosts, all leaders follow the mnode leader (R44). If this host leads the mnode, only that group
// is transferred, because any group transferred earlier would move back.
func planTransfers(damaged []id.Group, led []consensus.Status, healthy []id.UUID) []leaderTransfer {
	led = slices.DeleteFunc(slices.Clone(led), func(s consensus.Status) bool { return s.Role != consensus.RoleMaster })
	if slices.ContainsFunc(led, func(s consensus.Status) bool { return s.Group == id.Mnode }) {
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
