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

// An Overview is a snapshot of the cluster's status as seen from this host. The roles of a group
// come from the local replica if there is one. The rest comes from the mnode leader's last
// response, and is shown with its age.
type Overview struct {
	View         *mnode.View
	Self         id.Host // this host, zero until it is a member
	Master       id.Host // the mnode leader, zero if none is known
	Dnodes       []DnodeRow
	Arbitrator   *DnodeRow // nil if none is configured
	Mnodes       []MnodeRow
	Metadata     GroupRow   // the mnode's own group
	Groups       []GroupRow // the vgroups, sorted by ID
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
	RefusesRows   bool // as in mnode.DiskPressure
	Status        DnodeStatus
	Role          string // any, arb
	Created       time.Time
	mnode.Unready // why it is offline
	// RemovalBlocked explains why a host that has been offline for longer than offlineThreshold
	// is still a member. It is empty for other hosts.
	RemovalBlocked string
	Version        string
	Labels         mnode.Labels
	Copy           bool            // its directory is rejected as stale
	Emptied        bool            // arbitrator only: another directory answers at its address
	Refuses        error           // arbitrator only: why it answers but does not serve this cluster
	Arbitrated     bool            // it has an authenticated connection to the arbitrator
	Ahead          time.Duration   // its clock minus this host's, from its report; zero for this host
	Findings       []alarm.Finding // the problems that it reports about itself
	Scrub          mnode.Scrub
	Seen           time.Duration // age of the information; negative if there is none
}

// A DnodeStatus is the availability of a machine.
type DnodeStatus uint8

// The statuses of a machine. The zero value is DnodeOffline.
const (
	DnodeOffline DnodeStatus = iota
	DnodeReady
	DnodeDropping // it is being removed from the cluster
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
	Mode     consensus.Mode // considers only voting replicas; see Safety
	Missing  int            // configured data replicas that are absent or do not vote
	Joining  int            // data replicas that are being added
	Feed     consensus.FeedState
	Refusal  peer.Refusal // why the arbitrator no longer votes in this group
	// Unanswered is how long the leader has been waiting for a response from the arbitrator.
	Unanswered time.Duration
	Waits      string // the machines that the group is waiting for, if it has no leader
	Seen       time.Duration
}

// MemberRow is one data replica of a group.
type MemberRow struct {
	Dnode id.Host
	Role  consensus.Role
	Fault string
	Copy  SnapshotProgress
	// FailedEntry is as in mnode.GroupReport.
	FailedEntry id.Index `json:",omitzero"`
}

// SnapshotProgress is the progress of a snapshot transfer in bytes. It is zero if none is in progress. The
// total, Bytes, is an estimate.
type SnapshotProgress struct{ Done, Bytes uint64 }

// Overview returns the cluster's status as seen from this host. It does not block.
func (h *Host) Overview() Overview {
	now, v := time.Now(), h.View()
	o := Overview{View: v, Self: h.Dnode(), UnknownHosts: h.unknownHosts.values(), Claims: h.claims.values()}
	slices.SortFunc(o.Claims, netip.Addr.Compare)
	hosts := h.known(now, v)
	o.Master = h.masterOf(now, v)
	for _, d := range v.Live() {
		row := dnodeRow(d, hosts[d.ID])
		row.Arbitrated = hosts[d.ID].arbitrated(v.Arbitrator)
		row.RefusesRows = hosts[d.ID].online && hosts[d.ID].report.RefusesRows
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

// masterOf returns the mnode leader, or zero if none is known.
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

// shown returns the data members of g, one for each dnode. If a lost replica is being replaced,
// it returns the replacement.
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

// groupRow returns the status of g. It prefers the local replica's status to reports, so that
// a leader change shows at once.
func (h *Host) groupRow(g mnode.Group, hosts map[id.Host]hostStatus) GroupRow {
	row := GroupRow{Group: g.ID, Database: g.Database, Status: g.State, Seen: -1}
	own, here := h.groups.Status(g.ID)
	leader := own.Leader
	var master consensus.Status // the leader's own status
	for _, m := range shown(g) {
		k := hosts[m.Dnode]
		line, has := k.report.Group(g.ID)
		has = has && line.Self == m.Replica
		member := MemberRow{Dnode: m.Dnode, Fault: line.Fault, FailedEntry: line.FailedEntry, Copy: copyOf(m.Replica, own.Members)}
		for _, x := range hosts {
			if other, has := x.report.Group(g.ID); has && x.online && member.Copy.Bytes == 0 {
				member.Copy = copyOf(m.Replica, other.Members)
			}
		}
		switch {
		case !k.online, !has, line.Fault != "", !line.Formed:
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

// copyOf returns the progress of a snapshot transfer to replica r, given one host's member
// statuses. Only the sender and the receiver have this information.
func copyOf(r id.Replica, members []consensus.MemberStatus) SnapshotProgress {
	for _, m := range members {
		if m.Replica == r {
			return SnapshotProgress{m.CopyDone, m.CopyBytes}
		}
	}
	return SnapshotProgress{}
}

// seenRole returns another member's role as seen by the local replica. After a leader change,
// that is more recent than the member's report.
func seenRole(own consensus.Status, m mnode.Member, line mnode.GroupReport) consensus.Role {
	if m.UUID == own.Leader {
		return consensus.RoleMaster
	}
	i := slices.IndexFunc(own.Members, func(x consensus.MemberStatus) bool { return x.Replica == m.Replica })
	if i >= 0 && own.Role == consensus.RoleMaster {
		return own.Members[i].Role
	}
	if line.Role == consensus.RoleMaster {
		return consensus.RoleUnsynced // it has just lost leadership
	}
	return line.Role
}

// Failovers returns the known leader changes, newest first. It does not block, and the caller
// owns the slice.
func (h *Host) Failovers() []mnode.Failover {
	list := slices.Clone(h.View().Failovers)
	slices.Reverse(list)
	return list
}

// waitsFor returns the names of the members that a leaderless group is waiting for: those that
// are not connected to this host. It returns "" if all are connected and only an election is needed.
//
// If the arbitrator is connected, the named host is certainly needed: the arbitrator would have
// voted for this host if it had all acknowledged entries.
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

// arbitratorNamed returns the name of an arbitrator that is being waited for. If it was emptied,
// its process is running but its original directory is missing (R41).
func arbitratorNamed(endPoint string, emptied bool) string {
	if emptied {
		return fmt.Sprintf("the original data directory of the arbitrator (%s)", endPoint)
	}
	return fmt.Sprintf("the arbitrator (%s)", endPoint)
}

// cutOff reports whether there are other hosts, and nothing answers at their addresses or at the
// arbitrator's.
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

// reach describes the response at a member's address. Zero means that there is none.
type reach uint8

const (
	linkedTo     reach = iota + 1 // the member is connected
	anotherThere                  // a process with another directory answers; the member's is lost or moved
	refusesUs                     // the arbitrator answers, but rejects this cluster
)

// links maps each peer's directory to its reachability.
type links map[id.UUID]reach

// to reports whether the directory itself is connected.
func (l links) to(u id.UUID) bool { return l[u] == linkedTo }

// linked returns the current reachability of all peers.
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
