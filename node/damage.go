package node

import (
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// damageInterval is how often the replicas are checked for damage. A quicker repair moves no leader.
const damageInterval = 5 * time.Second

// reportDamage tells the Raft groups whether this host has rows that it cannot read, until ctx ends.
// Reads go to the leader, so another host should then lead (R44 in docs/internals/quorum.md).
func (n *Node) reportDamage(ctx context.Context) error {
	for loop.Pause(ctx, damageInterval) == nil {
		damaged := false
		for _, v := range (vnodeHost{n.host}).Vnodes() {
			damaged = damaged || v.Damage().Ranges > 0
		}
		n.groups.DiskDamaged(damaged)
	}
	return nil
}
