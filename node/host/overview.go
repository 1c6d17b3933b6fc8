package host

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// Overview is the cluster as this host knows it now. It never waits: roles of
// groups with a replica here come from that replica, the rest from what the
// mnode master last told, with its age.
type Overview struct {
	View         *mnode.View
	Self         id.Host // this host, zero until it is a member
	Master       id.Host // mnode master, zero if none is known
	Dnodes       []DnodeRow
	Arbitrator   *DnodeRow // nil if none is configured
	Mnodes       []MnodeRow
	Metadata     GroupRow   // the mnode's own group
	Groups       []GroupRow // those of databases, by group
	Tasks        []mnode.Task
	UnknownHosts []UnknownHost // hosts of other clusters that answer at firstEp or secondEp
	Claims       []netip.Addr  // sources of unverified calls that name another cluster
	Alive        int           // SHOW CLUSTER ALIVE: 0 no, 1 fully, 2 partly
}

// DnodeRow is one line of SHOW DNODES.
type DnodeRow struct {
	ID            id.Host
	EndPoint      string
	Vnodes        int
	Cores         int
	RefusesRows   bool // as in mnode.Room
	Status        DnodeStatus
	Role          string // any, arb
	Created       time.Time
	mnode.Unready // why it is offline
	// RemovalBlocked says why a host that has been away for longer than
	// offlineThreshold is still a member; empty: it is not that long.
	RemovalBlocked string
	Version        string
	Labels         mnode.Labels
	Copy           bool            // its directory is refused as an old copy
	Emptied        bool            // another directory answers there; of the arbitrator only
	Refuses        error           // it answers, and does not serve this cluster: why; of the arbitrator only
	Arbitrated     bool            // its connection to the arbitrator stands: both have proved who they are
	Ahead          time.Duration   // of its clock before this host's, as far as a report tells; zero for this host
	Findings       []alarm.Finding // what it finds wrong with itself
	Scrub          mnode.Scrub
	Seen           time.Duration // age of what is shown; negative: never heard of
}

// DnodeStatus says whether a machine does its part.
type DnodeStatus uint8

// What a machine can be, the cautious one first.
const (
	DnodeOffline DnodeStatus = iota
	DnodeReady
	DnodeDropping // it is to leave the cluster
)

func (s DnodeStatus) String() string { return [...]string{"offline", "ready", "dropping"}[s] }

// MnodeRow is one line of SHOW MNODES.
type MnodeRow struct {
	ID       id.Host
	EndPoint string
	Role     consensus.Role
	Created  time.Time
	Seen     time.Duration
}

// GroupRow is one line of SHOW VGROUPS.
type GroupRow struct {
	Group    id.Group
	Database string
	Status   mnode.GroupState
	Tables   int64
	Onlines  int // members that are master or slave
	Members  []MemberRow
	Mode     consensus.Mode // over the replicas that vote; see Safety
	Missing  int            // data replicas that are wanted and do not vote
	Joining  int            // of those, being made
	Feed     consensus.FeedState
	Refusal  peer.Refusal // why the arbitrator votes no more for it
	// Unanswered is how long the arbitrator has owed the master an answer.
	Unanswered time.Duration
	Waits      string // whom it waits for, while it has no master
	Seen       time.Duration
}

// MemberRow is one data replica of a group.
type MemberRow struct {
	Dnode id.Host
	Role  consensus.Role
	Fault string
	Copy  Copy
	// FailedEntry is as in mnode.GroupReport.
	FailedEntry id.Index `json:",omitzero"`
}

// Copy is how much of another replica's state has arrived, in bytes; zero while
// none is on its way. Bytes is about right.
type Copy struct{ Done, Bytes uint64 }

// Overview collects what this host knows.
func (h *Host) Overview() Overview {
	now, v := time.Now(), h.View()
	o := Overview{View: v, Self: h.Dnode(), UnknownHosts: h.unknownHosts.values(), Claims: h.claims.values()}
	slices.SortFunc(o.Claims, netip.Addr.Compare)
	hosts := h.known(now, v)
	o.Master = h.masterOf(now, v)
	for _, d := range v.Live() {
		row := dnodeRow(d, hosts[d.ID])
		row.Arbitrated = hosts[d.ID].arbitrated(v.Arbitrator)
		row.RefusesRows = hosts[d.ID].there && hosts[d.ID].report.RefusesRows
		o.Dnodes = append(o.Dnodes, row)
	}
	o.Arbitrator = h.arbitratorRow(now, v, hosts)
	for _, g := range v.Groups {
		row := h.groupRow(g, hosts)
		if g.ID != id.Mnode {
			if g.State != mnode.Dropping && !v.InTrash(g.ID) {
				o.Groups = append(o.Groups, row)
			}
			continue
		}
		o.Metadata = row
		for i, m := range shown(g) {
			d, _ := v.Dnode(m.Dnode)
			o.Mnodes = append(o.Mnodes, MnodeRow{ID: d.ID, EndPoint: d.EndPoint, Role: row.Members[i].Role, Created: m.Created, Seen: row.Seen})
		}
	}
	o.Alive = alive(o)
	_, told := h.remarks()
	o.Tasks = v.WithRecorded(now, told)
	return o
}

// masterOf is the mnode master as this host knows it, zero if it knows none.
func (h *Host) masterOf(now time.Time, v *mnode.View) id.Host {
	var master id.UUID
	if s, ok := h.groups.Status(id.Mnode); ok {
		master = s.Leader
	} else if t := h.told.Load(); t != nil && now.Sub(t.at) < 3*h.cfg.Interval {
		master = t.answer.Master
	}
	if master.IsZero() {
		return 0
	}
	d, _ := v.DnodeOf(master)
	return d.ID
}

// shown returns the data members of a group, one for each dnode: while a lost
// replica is being replaced, the new one.
func shown(g mnode.Group) []mnode.Member {
	data := g.Data()
	var out []mnode.Member
	for i, m := range data {
		if !slices.ContainsFunc(data[i+1:], func(x mnode.Member) bool { return x.Dnode == m.Dnode }) {
			out = append(out, m)
		}
	}
	return out
}

// groupRow shows a group. What this host's own replica sees comes first: a
// change of master shows at once.
func (h *Host) groupRow(g mnode.Group, hosts map[id.Host]known) GroupRow {
	row := GroupRow{Group: g.ID, Database: g.Database, Status: g.State, Seen: -1}
	own, here := h.groups.Status(g.ID)
	leader := own.Leader
	var master consensus.Status // as it says itself
	for _, m := range shown(g) {
		k := hosts[m.Dnode]
		line, has := k.report.Group(g.ID)
		has = has && line.Self == m.Replica
		member := MemberRow{Dnode: m.Dnode, Fault: line.Fault, FailedEntry: line.FailedEntry, Copy: copyOf(m.Replica, own.Members)}
		for _, x := range hosts {
			if other, has := x.report.Group(g.ID); has && x.there && member.Copy.Bytes == 0 {
				member.Copy = copyOf(m.Replica, other.Members)
			}
		}
		switch {
		case !k.there, !has, line.Fault != "", !line.Formed:
		case here && m.UUID == h.Self():
			member.Role = own.Role
		case here && !leader.IsZero():
			member.Role = seenRole(own, m, line)
		default:
			member.Role = line.Role
		}
		if member.Role == consensus.RoleMaster || member.Role == consensus.RoleSlave {
			row.Onlines++
		}
		if has {
			row.Tables = max(row.Tables, line.Tables)
			if row.Seen < 0 || k.seen < row.Seen {
				row.Seen = k.seen
			}
		}
		if member.Role == consensus.RoleMaster {
			master = line.Status
		}
		row.Members = append(row.Members, member)
	}
	if here && own.Role == consensus.RoleMaster {
		master = own
	}
	row.Mode, row.Feed, row.Refusal, row.Unanswered = master.Mode, master.Feed, master.Refusal, master.Unanswered
	row.Missing, row.Joining = missing(g, h.View())
	if leader.IsZero() && !row.led() {
		row.Waits = h.waitsFor(g)
	}
	return row
}

// copyOf finds the copy on its way to a replica among what one host knows of a
// group's members: only its receiver and its sender know.
func copyOf(r id.Replica, members []consensus.MemberStatus) Copy {
	for _, m := range members {
		if m.Replica == r {
			return Copy{m.CopyDone, m.CopyBytes}
		}
	}
	return Copy{}
}

// seenRole is another member's role as this host's replica sees it, which is
// newer than the report when the leader has just changed.
func seenRole(own consensus.Status, m mnode.Member, line mnode.GroupReport) consensus.Role {
	if m.UUID == own.Leader {
		return consensus.RoleMaster
	}
	i := slices.IndexFunc(own.Members, func(x consensus.MemberStatus) bool { return x.Replica == m.Replica })
	if i >= 0 && own.Role == consensus.RoleMaster {
		return own.Members[i].Role
	}
	if line.Role == consensus.RoleMaster {
		return consensus.RoleUnsynced // it was, until a moment ago
	}
	return line.Role
}

// Failovers returns the changes of master that this host knows of, newest first.
// It never waits; the slice is the caller's.
func (h *Host) Failovers() []mnode.Failover {
	list := slices.Clone(h.View().Failovers)
	slices.Reverse(list)
	return list
}

// waitsFor names whom a group without a master waits for: the members that are
// not connected to this host. Empty: all are, and an election is all it takes.
//
// With the arbitrator connected the one that is named is certainly needed: had
// this host everything that was acknowledged, the arbitrator would have voted.
func (h *Host) waitsFor(g mnode.Group) string {
	return waits(g, h.Self(), h.linked(), func(d id.Host) string {
		at, _ := h.View().Dnode(d)
		return at.EndPoint
	}, h.View().Arbitrator.EndPoint)
}

func waits(g mnode.Group, self id.UUID, linked links, endPoint func(id.Host) string, arbitrator string) string {
	var away []string
	for _, m := range g.Members {
		switch {
		case m.UUID == self || linked.to(m.UUID):
		case m.Witness:
			away = append(away, arbitratorNamed(arbitrator, linked[m.UUID] == anotherThere))
		default:
			away = append(away, fmt.Sprintf("dnode %d (%s)", m.Dnode, endPoint(m.Dnode)))
		}
	}
	return strings.Join(away, " or ")
}

// arbitratorNamed names the arbitrator where it is waited for. If it was emptied, the
// program is there, and what is missed is its directory (R41).
func arbitratorNamed(endPoint string, emptied bool) string {
	if emptied {
		return fmt.Sprintf("the true directory of the arbitrator (%s)", endPoint)
	}
	return fmt.Sprintf("the arbitrator (%s)", endPoint)
}

// cutOff reports whether there are other members and nobody answers where they are.
func (h *Host) cutOff() bool {
	at := h.linked()
	others := false
	for _, d := range h.View().Live() {
		if d.UUID.IsZero() || d.UUID == h.Self() {
			continue
		}
		if at[d.UUID] != 0 {
			return false
		}
		others = true
	}
	if at[h.View().Arbitrator.UUID] != 0 {
		return false
	}
	return others
}

// reach is what answers where a member is. Zero: nobody.
type reach uint8

const (
	linkedTo     reach = iota + 1 // the member
	anotherThere                  // a program with another directory: the member's is lost, or elsewhere
	refusesUs                     // the arbitrator, which does not serve this cluster
)

// links is who answers for which directory.
type links map[id.UUID]reach

// to reports whether the directory itself is connected.
func (l links) to(u id.UUID) bool { return l[u] == linkedTo }

// linked tells where members are whether somebody answers now.
func (h *Host) linked() links {
	out := links{}
	for _, l := range h.net.Links() {
		switch {
		case l.State == peer.LinkUp:
			out[l.Remote.UUID] = linkedTo
		case !l.Answered.IsZero():
			out[l.Remote.UUID] = anotherThere
		case refusal(l.Cause) != nil:
			out[l.Remote.UUID] = refusesUs
		}
	}
	return out
}
