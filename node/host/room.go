package host

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// ReportSoon has this host report without waiting for its interval. It never waits.
func (h *Host) ReportSoon() { h.wakeReport.Ring() }

// FullMembers lists the vgroups that are in sync on another host which refuses rows, each
// with such a host. It costs little while there is none.
func (h *Host) FullMembers() map[id.Group]id.Host {
	if !h.heardOfFull() {
		return nil
	}
	o, full := h.Overview(), map[id.Group]id.Host{}
	for _, d := range o.Dnodes {
		for _, g := range o.Groups {
			if d.ID != o.Self && d.stopsRows(g) {
				full[g.Group] = d.ID
			}
		}
	}
	return full
}

// heardOfFull reports whether the last report of any host says that it refuses rows.
func (h *Host) heardOfFull() bool {
	for _, k := range h.reported(time.Now()) {
		if k.report.RefusesRows {
			return true
		}
	}
	return false
}

// stopsRows reports whether a vgroup takes no rows because of this host's disk. A member
// that is away, or behind already, holds nobody up.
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
