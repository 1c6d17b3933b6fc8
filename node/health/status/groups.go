package status

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file computes the Overview's row for each Raft group: the role of each member, and the
// replication mode. Roles come from the local replica if it knows a leader, and otherwise from the
// members' status reports. The mode comes from the group's leader. The functions only read their
// Inputs.

// displayedMembers returns the data members of g, one for each dnode. If a lost replica is being replaced,
// it returns the replacement.
func displayedMembers(g meta.Group) []meta.Member {
	data := g.DataMembers()
	out := make([]meta.Member, 0, len(data))
	for i, m := range data {
		if !slices.ContainsFunc(data[i+1:], func(x meta.Member) bool { return x.Dnode == m.Dnode }) {
			out = append(out, m)
		}
	}
	return out
}

// groupRow returns the status of g. It has two sources: this host's replica of g, if there is one,
// and the members' reports, which can be seconds old. It prefers the local replica, so that a
// leader change shows at once. For example, this host has just won an election, and the last report
// of dnode 2 still claims the role of master. The row shows only this host as master.
//
// A member is shown as offline unless its host is online and reports a replica that has no fault
// and takes part in Raft. Tables is the largest reported count, and Age that of the newest report.
func (in *Inputs) groupRow(g meta.Group, hosts map[id.Host]hostStatus, snapshots []consensus.MemberStatus) GroupRow {
	row := GroupRow{Group: g.ID, Database: g.Database, Status: g.State, Age: -1}
	local, hasLocal := in.LocalStatus(g.ID)
	leader := local.Leader
	var leaderStatus consensus.Status // the leader's own status

	members := displayedMembers(g)
	row.Members = slices.Grow(row.Members, len(members))
	for _, m := range members {
		host := hosts[m.Dnode]
		report, reported := host.report.Group(g.ID)
		reported = reported && report.Self == m.Replica // not an earlier replica on the same host
		member := MemberRow{
			Dnode:       m.Dnode,
			Fault:       report.Fault,
			FailedEntry: report.FailedEntry,
			Snapshot:    findSnapshot(m.Replica, local.Members, snapshots),
		}
		member.Joining, member.Bytes = m.Joining, report.Bytes
		if reported && report.Fault != "" && !in.View.DirectoryLost(m) { // otherwise it is being replaced already
			member.Irreplaceable = command.AbandonReplica{Group: g.ID, Replica: m.Replica, UUID: m.UUID}.Check(in.View, in.Now) != nil
			member.ReplacedRecently = command.ReplacedRecently(g, m.Dnode, in.Now)
		}
		switch {
		case !host.online, !reported, report.Fault != "", !report.Formed: // shown as offline
		case hasLocal && m.UUID == in.Directory:
			member.Role = local.Role
		case hasLocal && !leader.IsZero():
			member.Role = observedRole(local, m, report)
		default:
			member.Role = report.Role
		}

		if member.Role == consensus.RoleMaster || member.Role == consensus.RoleSlave {
			row.Onlines++
		}
		if reported {
			row.Tables = max(row.Tables, report.Tables)
			if row.Age < 0 || host.age < row.Age {
				row.Age = host.age
			}
		}
		if member.Role == consensus.RoleMaster && in.isRecent(host) {
			leaderStatus = report.Status
		}
		row.Members = append(row.Members, member)
	}

	if hasLocal && local.Role == consensus.RoleMaster {
		leaderStatus = local
	}
	row.PeerWait = local.PeerWait
	row.Mode = leaderStatus.Mode
	row.Arbitrator = leaderStatus.Arbitrator
	row.Refusal = leaderStatus.Refusal
	row.OneCopyAge = leaderStatus.OneCopyAge
	row.OneCopyBytes = leaderStatus.OneCopyBytes
	row.Missing, row.Joining = missingReplicas(g, in.View)
	row.Uneven = in.View.UnevenAcrossSites(g)
	row.Blocked = leaderStatus.Blocked

	row.readProgress(g, leaderStatus, hosts)
	if leader.IsZero() && !row.hasLeader() {
		row.WaitingFor = NewLinks(in.Links).WaitingFor(g, in.View, in.Directory)
	}
	return row
}

// maxLearnerLag is the number of entries that a learner may lack and still count as up to date. No
// commit waits for a learner, so under load it always lacks a few.
const maxLearnerLag = 50

// readProgress sets Lag and Learners from the status of the leader of group.
func (g *GroupRow) readProgress(group meta.Group, leader consensus.Status, hosts map[id.Host]hostStatus) {
	for _, s := range leader.Members {
		lag := leader.Last - min(s.Match, leader.Last)
		switch m, isData := group.MemberByUUID(s.UUID); {
		case isData && m.Learner:
			host := hosts[m.Dnode]
			report, _ := host.report.Group(group.ID)
			learner := MemberRow{Dnode: m.Dnode, Role: s.Role, Fault: report.Fault, FailedEntry: report.FailedEntry}
			if s.Role != consensus.RoleOffline && report.Fault == "" && s.Match > 0 && lag <= maxLearnerLag {
				learner.Role = consensus.RoleSlave
			}
			g.Learners = append(g.Learners, learner)
		case isData:
			g.Lag = max(g.Lag, lag)
		}
	}
}

// reportedSnapshots returns, by group, the members to which an online host reports a snapshot transfer.
func reportedSnapshots(hosts map[id.Host]hostStatus) map[id.Group][]consensus.MemberStatus {
	receivers := map[id.Group][]consensus.MemberStatus{}
	for _, host := range hosts {
		for _, g := range host.report.Groups {
			for _, m := range g.Members {
				if host.online && m.CopyBytes > 0 {
					receivers[g.Group] = append(receivers[g.Group], m)
				}
			}
		}
	}
	return receivers
}

// findSnapshot returns the progress of a snapshot transfer to replica r. If the local replica
// knows of none, another host may have reported one.
func findSnapshot(r id.Replica, local, reported []consensus.MemberStatus) SnapshotProgress {
	if progress := snapshotProgress(r, local); progress.Bytes > 0 {
		return progress
	}
	return snapshotProgress(r, reported)
}

// snapshotProgress returns the progress of a snapshot transfer to replica r, given one host's member
// statuses. Only the sender and the receiver have this information.
func snapshotProgress(r id.Replica, members []consensus.MemberStatus) SnapshotProgress {
	for _, m := range members {
		if m.Replica == r {
			return SnapshotProgress{m.CopyDone, m.CopyBytes}
		}
	}
	return SnapshotProgress{}
}

// observedRole returns another member's role as seen by the local replica. After a leader change,
// that is more recent than the member's report.
func observedRole(local consensus.Status, m meta.Member, report plan.GroupReport) consensus.Role {
	if m.UUID == local.Leader {
		return consensus.RoleMaster
	}
	i := slices.IndexFunc(local.Members, func(x consensus.MemberStatus) bool { return x.Replica == m.Replica })
	if i >= 0 && local.Role == consensus.RoleMaster {
		return local.Members[i].Role
	}
	if report.Role == consensus.RoleMaster {
		return consensus.RoleUnsynced // it has just lost leadership
	}
	return report.Role
}
