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
	RemovalBlocked    string
	Version           string
	Labels            mnode.Labels
	Stale             bool            // its directory is rejected as stale
	Emptied           bool            // arbitrator only: another directory answers at its address
	Rejection         error           // arbitrator only: why it answers but does not serve this cluster
	ReachesArbitrator bool            // it has an authenticated connection to the arbitrator
	ClockOffset       time.Duration   // its clock minus this host's, from its report; zero for this host
	Findings          []alarm.Finding // the problems that it reports about itself
	Scrub             mnode.Scrub
	Age               time.Duration // age of the information; negative if there is none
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
	Age      time.Duration
}

// GroupRow is one line of SHOW VGROUPS.
type GroupRow struct {
	Group      id.Group
	Database   string
	Status     mnode.GroupState
	Tables     int64
	Onlines    int // members that are master or slave
	Members    []MemberRow
	Mode       consensus.Mode // considers only voting replicas; see Safety
	Missing    int            // configured data replicas that are absent or do not vote
	Joining    int            // data replicas that are being added
	Arbitrator consensus.ArbitratorState
	Refusal    peer.Refusal // why the arbitrator no longer votes in this group
	// Unanswered is how long the leader has been waiting for a response from the arbitrator.
	Unanswered time.Duration
	WaitingFor string // the machines that the group is waiting for, if it has no leader
	Age        time.Duration
}

// MemberRow is one data replica of a group.
type MemberRow struct {
	Dnode    id.Host
	Role     consensus.Role
	Fault    string
	Snapshot SnapshotProgress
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
	hosts := h.hostStatuses(now, v)
	o.Master = h.masterOf(now, v)
	for _, d := range v.Live() {
		row := dnodeRow(d, hosts[d.ID])
		row.ReachesArbitrator = hosts[d.ID].reachesArbitrator(v.Arbitrator)
		row.RefusesRows = hosts[d.ID].online && hosts[d.ID].report.RejectsRows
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
		for i, m := range displayedMembers(g) {
			d, _ := v.Dnode(m.Dnode)
			o.Mnodes = append(o.Mnodes, MnodeRow{ID: d.ID, EndPoint: d.EndPoint, Role: row.Members[i].Role, Created: m.Created, Age: row.Age})
		}
	}
	o.Alive = clusterAlive(o)
	_, tasks := h.remarks()
	o.Tasks = v.WithRecorded(now, tasks)
	return o
}

// masterOf returns the mnode leader, or zero if none is known.
func (h *Host) masterOf(now time.Time, v *mnode.View) id.Host {
	var master id.UUID
	if s, ok := h.groups.Status(id.Mnode); ok {
		master = s.Leader
	} else if t := h.lastReply.Load(); t != nil && now.Sub(t.at) < 3*h.cfg.Interval {
		master = t.response.Master
	}
	if master.IsZero() {
		return 0
	}
	d, _ := v.DnodeOf(master)
	return d.ID
}

// displayedMembers returns the data members of g, one for each dnode. If a lost replica is being replaced,
// it returns the replacement.
func displayedMembers(g mnode.Group) []mnode.Member {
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
	row := GroupRow{Group: g.ID, Database: g.Database, Status: g.State, Age: -1}
	own, local := h.groups.Status(g.ID)
	leader := own.Leader
	var master consensus.Status // the leader's own status
	for _, m := range displayedMembers(g) {
		k := hosts[m.Dnode]
		report, has := k.report.Group(g.ID)
		has = has && report.Self == m.Replica
		member := MemberRow{Dnode: m.Dnode, Fault: report.Fault, FailedEntry: report.FailedEntry, Snapshot: snapshotProgress(m.Replica, own.Members)}
		for _, x := range hosts {
			if other, has := x.report.Group(g.ID); has && x.online && member.Snapshot.Bytes == 0 {
				member.Snapshot = snapshotProgress(m.Replica, other.Members)
			}
		}
		switch {
		case !k.online, !has, report.Fault != "", !report.Formed:
		case local && m.UUID == h.Self():
			member.Role = own.Role
		case local && !leader.IsZero():
			member.Role = observedRole(own, m, report)
		default:
			member.Role = report.Role
		}
		if member.Role == consensus.RoleMaster || member.Role == consensus.RoleSlave {
			row.Onlines++
		}
		if has {
			row.Tables = max(row.Tables, report.Tables)
			if row.Age < 0 || k.age < row.Age {
				row.Age = k.age
			}
		}
		if member.Role == consensus.RoleMaster {
			master = report.Status
		}
		row.Members = append(row.Members, member)
	}
	if local && own.Role == consensus.RoleMaster {
		master = own
	}
	row.Mode, row.Arbitrator, row.Refusal, row.Unanswered = master.Mode, master.Arbitrator, master.Refusal, master.Unanswered
	row.Missing, row.Joining = missingReplicas(g, h.View())
	if leader.IsZero() && !row.hasLeader() {
		row.WaitingFor = h.waitsFor(g)
	}
	return row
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
func observedRole(own consensus.Status, m mnode.Member, report mnode.GroupReport) consensus.Role {
	if m.UUID == own.Leader {
		return consensus.RoleMaster
	}
	i := slices.IndexFunc(own.Members, func(x consensus.MemberStatus) bool { return x.Replica == m.Replica })
	if i >= 0 && own.Role == consensus.RoleMaster {
		return own.Members[i].Role
	}
	if report.Role == consensus.RoleMaster {
		return consensus.RoleUnsynced // it has just lost leadership
	}
	return report.Role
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
	return missingMembers(g, h.Self(), h.linkStates(), func(d id.Host) string {
		at, _ := h.View().Dnode(d)
		return at.EndPoint
	}, h.View().Arbitrator.EndPoint)
}

func missingMembers(g mnode.Group, self id.UUID, linked links, endPoint func(id.Host) string, arbitrator string) string {
	var missing []string
	for _, m := range g.Members {
		switch {
		case m.UUID == self || linked.connected(m.UUID):
		case m.Witness:
			missing = append(missing, arbitratorName(arbitrator, linked[m.UUID] == reachOtherDirectory))
		default:
			missing = append(missing, fmt.Sprintf("dnode %d (%s)", m.Dnode, endPoint(m.Dnode)))
		}
	}
	return strings.Join(missing, " or ")
}

// arbitratorName returns the name of an arbitrator that is being waited for. If it was emptied,
// its process is running but its original directory is missing (R41).
func arbitratorName(endPoint string, emptied bool) string {
	if emptied {
		return fmt.Sprintf("the original data directory of the arbitrator (%s)", endPoint)
	}
	return fmt.Sprintf("the arbitrator (%s)", endPoint)
}

// cutOff reports whether there are other hosts, and nothing answers at their addresses or at the
// arbitrator's.
func (h *Host) cutOff() bool {
	at := h.linkStates()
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

// reachability describes the response at a member's address. Zero means that there is none.
type reachability uint8

const (
	reachConnected      reachability = iota + 1 // the member is connected
	reachOtherDirectory                         // a process with another directory answers; the member's is lost or moved
	reachRejected                               // the arbitrator answers, but rejects this cluster
)

// links maps each peer's directory to its reachability.
type links map[id.UUID]reachability

// connected reports whether the directory itself is connected.
func (l links) connected(u id.UUID) bool { return l[u] == reachConnected }

// linkStates returns the current reachability of all peers.
func (h *Host) linkStates() links {
	out := links{}
	for _, l := range h.net.Links() {
		switch {
		case l.State == peer.LinkUp:
			out[l.Remote.UUID] = reachConnected
		case !l.Answered.IsZero():
			out[l.Remote.UUID] = reachOtherDirectory
		case authError(l.Cause) != nil:
			out[l.Remote.UUID] = reachRejected
		}
	}
	return out
}
