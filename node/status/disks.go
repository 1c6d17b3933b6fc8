package status

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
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

// inSync reports whether d has the leader or an in-sync follower of g.
func (d DnodeRow) inSync(g GroupRow) bool {
	return slices.ContainsFunc(g.Members, func(m MemberRow) bool {
		return m.Dnode == d.ID && (m.Role == consensus.RoleMaster || m.Role == consensus.RoleSlave)
	})
}
