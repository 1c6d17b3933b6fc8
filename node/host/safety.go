package host

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// missing counts the data replicas that a group of a database lacks, and how
// many of them are being made.
func missing(g mnode.Group, v *mnode.View) (lacks, joining int) {
	db, known := v.Database(g.Database)
	if !known {
		return 0, 0
	}
	lacks = db.Options.Replica
	for _, m := range g.Data() {
		switch {
		case m.Joining:
			joining++
		case !m.Leaving:
			lacks--
		}
	}
	return max(lacks, 0), joining
}

// Safety is how safe the data of a group is over all replicas that it is to have:
// Raft counts those that it has.
func (g GroupRow) Safety() consensus.Mode {
	switch {
	case g.Missing == 0:
		return g.Mode
	case g.Joining >= g.Missing:
		return min(g.Mode, consensus.ModeSyncRecover)
	}
	return min(g.Mode, consensus.ModeAsync)
}

// Mode is how safe the least safe group is now. Without any database it is that
// of the metadata.
func (o Overview) Mode() consensus.Mode {
	if len(o.Groups) == 0 {
		return o.Metadata.Mode
	}
	mode := consensus.ModeSync
	for _, g := range o.Groups {
		if g.Status == mnode.Formed {
			mode = min(mode, g.Safety())
		}
	}
	return mode
}

// Loss is what would happen if one machine that is there now failed next.
type Loss struct {
	Dnode id.Host  // zero: the arbitrator
	Stops []string // what would have no master then; empty: service goes on
}

// Name is the machine's name, as alarms use it.
func (l Loss) Name() string {
	if l.Dnode == 0 {
		return "arbitrator"
	}
	return fmt.Sprintf("dnode %d", l.Dnode)
}

// Losses goes through all machines that are there: the data hosts in order, then
// the arbitrator.
func (o Overview) Losses() []Loss {
	var out []Loss
	for _, d := range o.Dnodes {
		if d.Status == DnodeReady {
			out = append(out, o.loss(d.ID))
		}
	}
	if o.votes() {
		out = append(out, o.loss(0))
	}
	return out
}

// votes reports whether an arbitrator is there, and answers.
func (o Overview) votes() bool {
	return o.Arbitrator != nil && o.Arbitrator.Status == DnodeReady && !o.mute()
}

func (o Overview) loss(lost id.Host) Loss {
	stops := func(g GroupRow) bool { return g.led() && !o.survives(g, lost) }
	return Loss{Dnode: lost, Stops: o.objects(stops)}
}

// survives reports whether a group that is led now will have a master after the
// loss of one machine: a majority of its voters, and among them a replica that
// holds everything acknowledged. While the arbitrator is told of new entries a
// follower may lack some, so only the master certainly holds them. The arbitrator's vote
// counts if such a replica can ask for it.
func (o Overview) survives(g GroupRow, lost id.Host) bool {
	record, _ := o.View.Group(g.Group)
	voters, alive, whole, helped := 0, 0, false, false
	w, has := record.Witness()
	has = has && !w.Joining
	learners := learners(record)
	for _, m := range g.Members {
		if learners[m.Dnode] {
			continue
		}
		voters++
		if m.Dnode == lost || m.Role == consensus.RoleOffline {
			continue
		}
		alive++
		if m.Role == consensus.RoleMaster || m.Role == consensus.RoleSlave && (g.Mode == consensus.ModeSync || !has) {
			whole, helped = true, helped || o.arbitrated(m.Dnode)
		}
	}
	if has {
		voters++
		if lost != 0 && helped && o.votes() && g.Refusal == 0 {
			alive++
		}
	}
	return whole && alive > voters/2
}

// arbitrated reports whether a host can ask the arbitrator for its vote, and has the
// answer in time.
func (o Overview) arbitrated(host id.Host) bool {
	far := func(f alarm.Finding) bool { return f.Code == alarm.ArbitratorFar }
	return slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool {
		return d.ID == host && d.Arbitrated && !slices.ContainsFunc(d.Findings, far)
	})
}

// learners are the hosts whose replica of a group does not vote yet.
func learners(g mnode.Group) map[id.Host]bool {
	out := map[id.Host]bool{}
	for _, m := range g.Data() {
		out[m.Dnode] = m.Joining
	}
	return out
}

// Refusals lists, for each host whose disk is full or hangs, what takes no writes because of
// that: what it leads, or while it refuses only rows, what is in sync there. Reads go on.
func (o Overview) Refusals() map[id.Host][]string {
	out := map[id.Host][]string{}
	for _, d := range o.Dnodes {
		if !slices.ContainsFunc(d.Findings, func(f alarm.Finding) bool { return f.Code == alarm.DiskFull || f.Code == alarm.DiskHung }) {
			continue
		}
		refusing := o.objects(func(g GroupRow) bool {
			leads := slices.ContainsFunc(g.Members, func(m MemberRow) bool { return m.Dnode == d.ID && m.Role == consensus.RoleMaster })
			return d.stopsRows(g) || leads && !d.RefusesRows
		})
		if len(refusing) > 0 {
			out[d.ID] = refusing
		}
	}
	return out
}

// alive is what SHOW CLUSTER ALIVE answers.
func alive(o Overview) int {
	masters, full := 0, len(o.Refusals()) == 0
	for _, g := range o.Groups {
		if g.led() {
			masters++
		}
		extra := max(g.Joining-g.Missing, 0) // being made for a move: nobody misses them
		if !g.led() || g.Onlines < len(g.Members)-extra {
			full = false
		}
	}
	for _, d := range o.Dnodes {
		if d.Status == DnodeOffline {
			full = false
		}
	}
	switch {
	case o.Master == 0 && masters == 0, len(o.Groups) > 0 && masters == 0:
		return 0
	case full && o.Master != 0:
		return 1
	}
	return 2
}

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
