package status

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file derives the cluster's fault tolerance from an Overview: the replication mode, the
// effect of losing each machine, and the databases that reject writes because of a full or hung
// disk. It keeps no state, and its results are only as recent as the last reports. The check before
// a planned shutdown uses fresh information instead; see verdict.go.
//
// Modes are ordered unknown < async < sync-recover < sync, so min picks the less safe one. A
// GroupRow has three, each at most as safe as the one before:
//
//	Mode            reported by the leader, for the current voters
//	modeForReplicaCount   lowered if the group has fewer voters than its database's REPLICA
//	Safety          lowered if it is uneven: two sites do not each hold half of its voters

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

// EffectiveMode returns the replication mode that users see. An uneven group is never in sync, because it
// can acknowledge a write that only one site has (S2 in docs/internals/sites.md).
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

// A Loss describes the effect if one machine that is online now were to fail.
type Loss struct {
	Dnode id.Host  // zero for the arbitrator
	Stops []string // the databases, or the metadata, that would have no leader
}

// Name returns the machine's name as used in alarms.
func (l Loss) Name() string {
	if l.Dnode == 0 {
		return "arbitrator"
	}
	return fmt.Sprintf("dnode %d", l.Dnode)
}

// Losses returns a Loss for each online machine: the data hosts in order, then the arbitrator.
func (o Overview) Losses() []Loss {
	var out []Loss
	for _, d := range o.Dnodes {
		if d.Status == DnodeReady {
			out = append(out, o.loss(d.ID))
		}
	}
	if o.arbitratorVotes() {
		out = append(out, o.loss(0))
	}
	return out
}

// arbitratorVotes reports whether the arbitrator is ready and responding. It visits every group.
func (o Overview) arbitratorVotes() bool {
	return o.Arbitrator != nil && o.Arbitrator.Status == DnodeReady && !o.arbitratorSilent()
}

func (o Overview) loss(lost id.Host) Loss {
	arbitratorLeft := lost != 0 && o.arbitratorVotes()
	stops := func(g GroupRow) bool { return g.hasLeader() && !o.survives(g, arbitratorLeft, lost) }
	return Loss{Dnode: lost, Stops: o.alarmObjects(stops)}
}

// survives reports whether a group that has a leader now would have one after losing some hosts.
// That needs a majority of voters, including a replica with all acknowledged entries. While the
// arbitrator is engaged (it stands in for a follower), only the leader is sure to have them. The
// arbitrator's vote counts only if arbitratorLeft is set and such a replica can reach it.
//
// For example, two hosts in sync and an arbitrator survive the loss of any one of the three. While
// the follower is catching up, they do not survive the loss of the leader: two of three votes
// remain, but no replica that could be elected.
func (o Overview) survives(g GroupRow, arbitratorLeft bool, lost ...id.Host) bool {
	group, _ := o.View.Group(g.Group)
	var voters, votesLeft int
	var hasCandidate, candidateReachesArbitrator bool // a candidate has all acknowledged entries
	witness, hasWitness := group.Witness()
	hasWitness = hasWitness && !witness.Joining
	joining := joiningHosts(group)
	for _, m := range g.Members {
		if joining[m.Dnode] {
			continue
		}
		voters++
		if slices.Contains(lost, m.Dnode) || m.Role == consensus.RoleOffline {
			continue
		}
		votesLeft++
		followerUpToDate := m.Role == consensus.RoleSlave && (g.Mode == consensus.ModeSync || !hasWitness)
		if m.Role == consensus.RoleMaster || followerUpToDate {
			hasCandidate = true
			candidateReachesArbitrator = candidateReachesArbitrator || o.reachesArbitrator(m.Dnode)
		}
	}
	if hasWitness {
		voters++
		if arbitratorLeft && candidateReachesArbitrator && g.Refusal == 0 {
			votesLeft++
		}
	}
	return hasCandidate && votesLeft > voters/2
}

// reachesArbitrator reports whether a host can get the arbitrator's vote in time.
func (o Overview) reachesArbitrator(host id.Host) bool {
	far := func(f alarm.Finding) bool { return f.Code == alarm.ArbitratorFar }
	return slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool {
		return d.ID == host && d.ReachesArbitrator && !slices.ContainsFunc(d.Findings, far)
	})
}

// joiningHosts maps each data host of g to whether its replica is being added and cannot vote yet.
func joiningHosts(g meta.Group) map[id.Host]bool {
	out := map[id.Host]bool{}
	for _, m := range g.DataMembers() {
		out[m.Dnode] = m.Joining
	}
	return out
}

// BlockedByDisk returns, for each host with a full or hung disk, the databases (or the metadata) that
// reject writes as a result. Those are the ones with a group that the host leads or, if it rejects
// only rows, the ones with an in-sync replica there. Reads are not affected.
func (o Overview) BlockedByDisk() map[id.Host][]string {
	out := map[id.Host][]string{}
	for _, d := range o.Dnodes {
		if !slices.ContainsFunc(d.Findings, func(f alarm.Finding) bool { return f.Code == alarm.DiskFull || f.Code == alarm.DiskHung }) {
			continue
		}
		refusing := o.alarmObjects(func(g GroupRow) bool {
			leads := slices.ContainsFunc(g.Members, func(m MemberRow) bool { return m.Dnode == d.ID && m.Role == consensus.RoleMaster })
			return d.stopsRows(g) || leads && !d.RefusesRows
		})
		if len(refusing) > 0 {
			out[d.ID] = refusing
		}
	}
	return out
}

// clusterAlive returns the result of SHOW CLUSTER ALIVE:
//
//	0  no vgroup has a leader; in a cluster without vgroups, the mnode has none
//	1  all groups have leaders, all hosts and required replicas are online, and nothing blocks writes
//	2  anything in between
func clusterAlive(o Overview) int {
	ledGroups, healthy := 0, len(o.BlockedByDisk()) == 0
	for _, g := range o.Groups {
		if g.hasLeader() {
			ledGroups++
		}
		extra := max(g.Joining-g.Missing, 0) // replicas being added for a move are not required
		if !g.hasLeader() || g.Blocked || g.Onlines < len(g.Members)-extra {
			healthy = false
		}
	}
	for _, d := range o.Dnodes {
		if d.Status == DnodeOffline {
			healthy = false
		}
	}
	switch {
	case o.Master == 0 && ledGroups == 0, len(o.Groups) > 0 && ledGroups == 0:
		return 0
	case healthy && o.Master != 0:
		return 1
	}
	return 2
}

// FullMembers returns the vgroups that reject rows because an in-sync replica is on another host
// with a full disk. It maps each to one such host.
func (o Overview) FullMembers() map[id.Group]id.Host {
	full := map[id.Group]id.Host{}
	for _, d := range o.Dnodes {
		for _, g := range o.Groups {
			if d.ID != o.Self && d.stopsRows(g) {
				full[g.Group] = d.ID
			}
		}
	}
	return full
}

// stopsRows reports whether vgroup g rejects rows because of d's disk. A member that is offline
// or already lagging does not block writes.
func (d DnodeRow) stopsRows(g GroupRow) bool {
	return d.RefusesRows && g.Group != id.Mnode && d.inSync(g)
}

// ShortOfSpace returns a host with an in-sync replica of the database whose disk is full or
// nearly full, or zero if there is none.
func (o Overview) ShortOfSpace(database string) id.Host {
	short := func(f alarm.Finding) bool { return f.Code == alarm.DiskNearlyFull || f.Code == alarm.DiskFull }
	for _, d := range o.Dnodes {
		holds := func(g GroupRow) bool { return g.Database == database && d.inSync(g) }
		if slices.ContainsFunc(d.Findings, short) && slices.ContainsFunc(o.Groups, holds) {
			return d.ID
		}
	}
	return 0
}

// inSync reports whether this host has the leader or an in-sync follower of a group.
func (d DnodeRow) inSync(g GroupRow) bool {
	return slices.ContainsFunc(g.Members, func(m MemberRow) bool {
		return m.Dnode == d.ID && (m.Role == consensus.RoleMaster || m.Role == consensus.RoleSlave)
	})
}
