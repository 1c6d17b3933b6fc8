package disk

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/node/status"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file supports the repair of damaged ranges, which are rows that a disk has lost. The vnodes
// do the repairs. The host lets them fetch the rows from other replicas, and reports the damage.

// MethodRepair fetches repair data for damaged ranges from any replica. See docs/internals/format/store.md.
const MethodRepair = "vgroup.patch"

// MethodAcceptLoss asks the leader of a vgroup to run vnode.Vnode.AcceptLoss.
const MethodAcceptLoss rpc.JSON[rpc.None, rpc.None] = "vgroup.acceptloss"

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

// AcceptLoss handles MethodAcceptLoss.
func (r *Repairer) AcceptLoss(ctx context.Context, g id.Group, none rpc.None) (rpc.None, error) {
	v, ok := r.Host.Vnode(g)
	if !ok {
		return none, consensus.ErrNoGroup
	}
	if err := v.CheckLeader(); err != nil {
		return none, err
	}
	if err := v.AcceptLoss(ctx); err != nil {
		return none, meta.Errorf(errcode.Invalid, "ACCEPT LOSS in vgroup %d: %v; repeat the statement when all hosts are online and have caught up. "+
			"Replace a host that is permanently lost first", g, err)
	}
	return none, nil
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

// explainDamage returns the alarm text and remedy for a damaged replica.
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
	action = "keep this disk, and bring back the other host if it is offline: the rows are then fetched from there. If this alarm remains"
	if singleReplica {
		action = "there is no other replica of this vgroup. If the disk does not recover"
	}
	action += ", give up the lost rows and restore them from a backup (docs/guides/damaged-disk.md#accept-a-loss). This keeps every readable row: "
	return description, action + (&sql.AcceptLoss{Database: database}).String()
}
