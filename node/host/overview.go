package host

import (
	"net/netip"
	"slices"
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

// UnknownHost is a host of another cluster that answers at this host's firstEp or secondEp.
type UnknownHost struct {
	EndPoint string
	Cluster  id.Cluster
}
