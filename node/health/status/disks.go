package status

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file finds the databases whose writes a full or hung disk blocks. The effect depends on the disk:
//
//	too full for rows         every vgroup with an in-sync replica there rejects rows
//	completely full, or hung  only the groups that the host still leads are blocked
//
// The functions only read an Overview, so their results are as old as the hosts' last reports.

// BlockedByDisk returns, for each host with a full or hung disk, the databases (or the metadata) that
// reject writes as a result. Those are the ones with a group that the host leads or, if it rejects
// only rows, the ones with an in-sync replica there. Reads are not affected.
func (o Overview) BlockedByDisk() map[id.Host][]string {
	out := map[id.Host][]string{}
	for _, d := range o.Dnodes {
		if !d.reports(alarm.DiskFull, alarm.DiskHung) {
			continue
		}
		refusing := o.alarmObjects(func(g GroupRow) bool {
			leads := slices.ContainsFunc(g.Members, func(m MemberRow) bool { return m.Dnode == d.ID && m.Role == consensus.RoleMaster })
			if d.stopsRows(g) {
				return true
			}
			diskUnusable := !d.RefusesRows // completely full, or hung
			return leads && diskUnusable
		})
		if len(refusing) > 0 {
			out[d.ID] = refusing
		}
	}
	return out
}

// FullMembers lists the vgroups that have a replica on another host whose disk is too full for rows.
type FullMembers struct {
	InSync    map[id.Group]id.Host   // these reject rows; the value is one such host
	Withdrawn map[id.Group]bool      // these continue without that replica
	Space     map[id.Group]DiskSpace // the full disk, for each of them
}

// DiskSpace is the state of a disk, as its host has reported it.
type DiskSpace struct {
	balance.Disk
	ReserveBytes uint64 // see plan.DiskPressure
}

func spaceOf(r plan.Report) DiskSpace {
	return DiskSpace{balance.Disk{DiskBytes: r.DiskBytes, FreeBytes: r.FreeBytes}, r.ReserveBytes}
}

// FullMembers returns the vgroups that the full disks of other hosts affect.
func (o Overview) FullMembers() FullMembers {
	full := FullMembers{InSync: map[id.Group]id.Host{}, Withdrawn: map[id.Group]bool{}, Space: map[id.Group]DiskSpace{}}
	for _, d := range o.Dnodes {
		if d.ID == o.Self || !d.RefusesRows {
			continue
		}
		for _, g := range o.Groups {
			if g.hasMember(d.ID) {
				full.Space[g.Group] = d.Space
			}
			if d.stopsRows(g) {
				full.InSync[g.Group] = d.ID
			} else if g.hasMember(d.ID) {
				full.Withdrawn[g.Group] = true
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
	for _, d := range o.Dnodes {
		holds := func(g GroupRow) bool { return g.Database == database && d.inSync(g) }
		if d.reports(alarm.DiskNearlyFull, alarm.DiskFull) && slices.ContainsFunc(o.Groups, holds) {
			return d.ID
		}
	}
	return 0
}

// inSync reports whether d has the leader or an in-sync follower of g.
func (d DnodeRow) inSync(g GroupRow) bool {
	return slices.ContainsFunc(g.Members, func(m MemberRow) bool {
		return m.Dnode == d.ID && (m.Role == consensus.RoleMaster || m.Role == consensus.RoleSlave)
	})
}

// reports reports whether d has a finding with one of the codes.
func (d DnodeRow) reports(codes ...alarm.Code) bool {
	return slices.ContainsFunc(d.Findings, func(f alarm.Finding) bool { return slices.Contains(codes, f.Code) })
}

// Withdrawals returns, in ascending order, the vgroups that can accept rows without this host, whose
// disk is full (R52 in docs/internals/quorum.md). previous is the last result.
//
// The other replicas must be in sync and have ample space. Equal disks fill up together, and it is
// then better that a DELETE still reaches both. A withdrawal lasts whatever becomes of the others,
// because catching up would use the space that is reserved for the metadata.
func (o Overview) Withdrawals(previous []id.Group) (groups []id.Group) {
	for _, g := range o.Groups {
		if db, _ := o.View.Database(g.Database); db.DegradeAfter == sql.DegradeNever || !g.hasMember(o.Self) {
			continue
		}
		_, withdrawn := slices.BinarySearch(previous, g.Group)
		votes, arbitratorVotes := 0, o.Arbitrator != nil && g.Refusal == 0
		for _, d := range o.Dnodes {
			fit := d.inSync(g) && !d.reports(alarm.DiskNearlyFull, alarm.DiskFull, alarm.DiskDamaged)
			if fit && d.ID != o.Self && d.Status != DnodeOffline && g.hasMember(d.ID) {
				votes++
				arbitratorVotes = arbitratorVotes && d.ReachesArbitrator
			}
		}
		arbitratorBreaksTie := 2*votes == len(g.Members) && arbitratorVotes
		if withdrawn || 2*votes > len(g.Members) || arbitratorBreaksTie {
			groups = append(groups, g.Group)
		}
	}
	return groups
}

func (g GroupRow) hasMember(dnode id.Host) bool {
	return slices.ContainsFunc(g.Members, func(m MemberRow) bool { return m.Dnode == dnode })
}

// explainAsync returns why writes are not stored on every replica, and the remedy.
func (o Overview) explainAsync() (cause, action string) {
	if slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.Stale }) { // it never catches up
		return "some replicas are offline", resolveStaleFirst
	}

	offline := o.offlineHosts()
	if len(offline) == 0 {
		for _, d := range o.Dnodes {
			if d.reports(alarm.DiskSlow, alarm.DiskFull) {
				return fmt.Sprintf("the disk of dnode %d is slow or full", d.ID), fmt.Sprintf("see the disk alarm of dnode %d", d.ID)
			}
		}
		offline = []string{"the data host that the master cannot reach"}
	}
	return "some replicas are offline", "bring back " + strings.Join(offline, " and ") + "; it catches up automatically"
}
