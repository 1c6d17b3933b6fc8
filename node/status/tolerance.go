package status

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file predicts the effect of the next failure for tnode status: for each machine, the databases
// that would have no leader without it. For example, with two hosts and an offline arbitrator
// everything still works, but the loss of either host would stop every database with two replicas.
//
// The functions only read an Overview, so their results are as old as the hosts' last reports. The
// check before a planned shutdown uses fresh information instead; see verdict.go.

// A Loss describes the effect if one machine that is online now were to fail.
type Loss struct {
	Dnode id.Host  // zero for the arbitrator
	Stops []string // the databases, or the metadata, that would have no leader that can commit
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
	arbitratorAvailable := lost != 0 && o.arbitratorVotes()
	stops := func(g GroupRow) bool {
		// Without an engaged arbitrator, the leader remains, but commits nothing until a follower has caught up.
		stalls := lost == 0 && g.Arbitrator == consensus.ArbitratorEngaged
		return g.hasLeader() && (stalls || !o.survives(g, arbitratorAvailable, lost))
	}
	return Loss{Dnode: lost, Stops: o.alarmObjects(stops)}
}

// survives reports whether a group that has a leader now would have one after losing some hosts.
// That needs a majority of voters, including a replica with all acknowledged entries. While the
// arbitrator is engaged (it stands in for a follower), only the leader is sure to have them. The
// arbitrator's vote counts only if arbitratorAvailable is set and such a replica can reach it.
//
// For example, two hosts in sync and an arbitrator survive the loss of any one of the three. While
// the follower is catching up, they do not survive the loss of the leader: two of three votes
// remain, but no replica that could be elected.
func (o Overview) survives(g GroupRow, arbitratorAvailable bool, lost ...id.Host) bool {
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
		if arbitratorAvailable && candidateReachesArbitrator && g.Refusal == 0 {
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
