package node

import (
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/status"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file supports the repair of damaged ranges, which are rows that a disk has lost. The vnodes
// do the repairs. The host lets them fetch the rows from other replicas, and reports the damage and
// the progress of the scrub (the periodic check of all files). The file keeps no state.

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
				return nil, fmt.Errorf("%s: %w", status.DnodeName(m.Dnode), err)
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

// damageFindings returns a finding for each local replica with damaged files.
func (n *Node) damageFindings() (found []alarm.Finding) {
	for _, v := range (vnodeHost{n.host}).Vnodes() {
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

// collectSelfTests writes when the comparison of replicas and the drill last passed.
func (n *Node) collectSelfTests(t *api.Scrape) {
	v := n.host.View()
	t.Gauge("tnode_comparison_pass_time_seconds", "End time of the last comparison that found all replicas equal; 0 if there was none.").Sample(float64(max(0, v.Comparison.Passed.Unix())))
	t.Gauge("tnode_drill_pass_time_seconds", "End time of the last successful tnode drill; 0 if there was none.").Sample(float64(max(0, v.DrillPassed.Unix())))
}
