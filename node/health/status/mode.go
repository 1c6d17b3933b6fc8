package status

import (
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file derives the replication mode that users see, which shows whether acknowledged writes are
// on all the disks that the operator asked for. A leader reports the mode of its current voters only
// (GroupRow.Mode). For example, just after ALTER DATABASE ... REPLICA 2 the single voter is in sync
// with itself, but the second copy does not exist yet. EffectiveMode lowers the mode in such cases.
//
// Modes are ordered unknown < async < sync-recover < sync, so min picks the less safe one. In
// sync-recover, a replica is catching up. All functions are pure.

// missingReplicas returns how many voting data replicas vgroup g lacks, and how many replicas are being added.
func missingReplicas(g meta.Group, v *meta.View) (missing, joining int) {
	db, known := v.Database(g.Database)
	if !known {
		return 0, 0
	}
	missing = db.Options.Replica
	for _, m := range g.DataMembers() {
		switch {
		case m.Joining:
			joining++
		case !m.Leaving:
			missing--
		}
	}
	return max(missing, 0), joining
}

// EffectiveMode returns the replication mode that users see. A group is uneven if its two sites do not
// each hold half of its voters. It is then never in sync, because it can acknowledge a write that only
// one site has (S2 in docs/internals/sites.md).
func (g GroupRow) EffectiveMode() consensus.Mode {
	if !g.Uneven {
		return g.modeForReplicaCount()
	}
	return min(g.modeForReplicaCount(), consensus.ModeAsync)
}

// modeForReplicaCount returns the group's replication mode relative to its configured number of replicas.
func (g GroupRow) modeForReplicaCount() consensus.Mode {
	switch {
	case g.Missing == 0:
		return g.Mode
	case g.Joining >= g.Missing:
		return min(g.Mode, consensus.ModeSyncRecover)
	}
	return min(g.Mode, consensus.ModeAsync)
}

// WorstMode returns the replication mode of the least safe vgroup, or that of the metadata if there are
// no vgroups.
func (o Overview) WorstMode() consensus.Mode {
	if len(o.Groups) == 0 {
		return o.Metadata.EffectiveMode()
	}
	mode := consensus.ModeSync
	for _, g := range o.Groups {
		if g.Status == meta.Formed {
			mode = min(mode, g.EffectiveMode())
		}
	}
	return mode
}
