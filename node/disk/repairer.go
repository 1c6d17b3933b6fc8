package disk

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/status"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file supports the repair of damaged ranges, which are rows that a disk has lost. The vnodes
// do the repairs. The host lets them fetch the rows from other replicas, and reports the damage.

// MethodRepair fetches repair data for damaged ranges from any replica. See docs/internals/format/store.md.
const MethodRepair = "vgroup.patch"

// A Repairer connects the repairs of this host's replicas to the other hosts. It keeps no state.
type Repairer struct {
	Host   Host
	Groups Groups
}

// damageInterval is how often the replicas are checked for damage. A quicker repair moves no leader.
const damageInterval = 5 * time.Second

// Run tells the Raft groups whether this host has rows that it cannot read, until ctx ends.
// Reads go to the leader, so another host should then lead (R44 in docs/internals/quorum.md).
func (r *Repairer) Run(ctx context.Context) error {
	for loop.Pause(ctx, damageInterval) == nil {
		damaged := false
		for _, v := range r.Host.Vnodes() {
			damaged = damaged || v.Damage().Ranges > 0
		}
		r.Groups.DiskDamaged(damaged)
	}
	return nil
}

// Peers returns a MethodRepair client for each data replica of g on another host.
func (r *Repairer) Peers(g id.Group) (list []vnode.Peer) {
	group, _ := r.Host.View().Group(g)
	for _, m := range group.Members {
		if m.Witness || m.UUID == r.Host.Self() {
			continue
		}
		list = append(list, func(ctx context.Context, request []byte) ([]byte, error) {
			answer, err := r.Host.Ask(ctx, m.UUID, g, MethodRepair, request)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", status.DnodeName(m.Dnode), err)
			}
			return answer, nil
		})
	}
	return list
}

// Serve handles MethodRepair.
func (r *Repairer) Serve(_ context.Context, _ id.UUID, g id.Group, request []byte) ([]byte, error) {
	v, ok := r.Host.AnyVnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	return v.RepairData(request)
}

// Findings returns a finding for each local replica with damaged files. host names this host.
func (r *Repairer) Findings(host string) (found []alarm.Finding) {
	for _, v := range r.Host.Vnodes() {
		if d := v.Damage(); d.Problem != "" {
			g, _ := r.Host.View().Group(v.Group())
			f := alarm.Finding{Code: alarm.DiskDamaged, Object: fmt.Sprintf("vgroup %d on %s", v.Group(), host)}
			f.Description, f.Action = explainDamage(d, g.Database, len(r.Peers(v.Group())) == 0)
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
			"save its data directory before you delete anything; see docs/guides/damaged-disk.md#each-host-waits-for-the-other"
	case !singleReplica:
		action = "keep this disk, and bring back the other host if it is offline: the rows are then fetched from there. " +
			"If no host has them, see docs/guides/damaged-disk.md"
	case l.Dropped:
		action = "nothing: the table is dropped, and this alarm clears when it is purged (SHOW DROPPED TABLES)"
	default:
		action = fmt.Sprintf("there is no other replica of this vgroup. If the disk does not recover, give up that range and restore it from a backup "+
			"(docs/guides/damaged-disk.md#delete-and-restore-a-damaged-range): DELETE FROM `%s`.`%s` WHERE `%s` >= '%s' AND `%s` <= '%s'", database, l.Table, l.Time, l.First, l.Time, l.Last)
	}
	return description, action
}
