package status

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file defines the Overview, from which SHOW DNODES, SHOW VGROUPS, tnode status and the alarms
// are derived, and builds it from one host's Inputs. It keeps no state. A dnode is a data host, a
// vgroup is the Raft group of one shard, and the mnode is the group that holds the metadata.

// An Overview is a snapshot of the cluster's status as seen from this host. The roles of a group
// come from the local replica if there is one. The rest comes from the mnode leader's last
// response, and is shown with its age.
type Overview struct {
	View         *meta.View
	Self         id.Host // this host, zero until it is a member
	Master       id.Host // the mnode leader, zero if none is known
	Dnodes       []DnodeRow
	Arbitrator   *DnodeRow       // nil if none is configured
	Arbitrators  []ArbitratorRow // the active one, the spare and replaced ones
	Mnodes       []MnodeRow
	Metadata     GroupRow      // the mnode's own group
	Groups       []GroupRow    // the vgroups, sorted by ID
	Tasks        []plan.Task   // cluster changes in progress, such as the removal of a dnode
	ForeignHosts []ForeignHost // hosts of other clusters that answer at the join addresses, firstEp or secondEp
	Claims       []netip.Addr  // sources of unverified calls that name another cluster
	Successor    string        // the endpoint of a cluster that was rebuilt in place of this one; empty if none is known
	Rebuilding   bool          // see meta.View.IsRebuilding
	Alive        int           // SHOW CLUSTER ALIVE: 0 no, 1 fully, 2 partly

	// Arrivals has an element for each database, and is set by the caller of Build. The empty name
	// stands for databases that do not exist, or that the sender may not see.
	Arrivals map[string]Arrival
	// Incoming lists the databases that pipes feed. It is set by the caller of Build, too.
	Incoming []client.IncomingDatabase
	// Horizons covers the replicas of this host that have no master. It is set by the caller of Build, too.
	Horizons Horizons

	sighting  peer.Sighting // see Inputs
	recent    []plan.Report // of the online hosts, unless they are late
	newGroups []id.Group    // too young for the reports to cover them
}

// A Succession is the answer to a stale directory that asks for its replacement. It is zero if none asks.
type Succession struct {
	After    time.Duration // if not zero, it is replaced after this wait
	Obstacle string        // why it is not
}

// DnodeRow is one line of SHOW DNODES.
type DnodeRow struct {
	ID                id.Host
	EndPoint          string
	Vnodes            int
	Cores             int
	RefusesRows       bool // its disk is too full for rows, but still takes other log entries
	Space             DiskSpace
	Status            DnodeStatus
	Role              string // "any" for a data host, "arb" for the arbitrator
	Created           time.Time
	plan.Unready      // why it is not ready: Cause, Reason and Detail
	Version           string
	Labels            meta.Labels
	Learner           bool            // it has the role learner, so no group needs it
	ShutDown          bool            // it has announced its shutdown to this host
	Stale             bool            // its directory is rejected as stale
	Succession        Succession      `json:"-"` // of that directory
	Abandoned         bool            // tnode recover has abandoned its directory
	Unknown           id.UUID         // arbitrator only: another directory that answers at its address
	Rejection         error           // arbitrator only: why it answers but does not serve this cluster
	URL               string          // where it serves clients; empty if it has not reported
	Connected         bool            // it is this host, or is connected to it
	ReachesArbitrator bool            // it is connected to the arbitrator, and its probes there have not failed
	Health            core.HostHealth // zero unless it is online
	ClockOffset       time.Duration   // its clock minus this host's; zero for this host
	Findings          []alarm.Finding // the problems that it reports about itself
	Scrub             plan.Scrub      // the state of its background check of stored checksums
	Age               time.Duration   // age of the information; negative if there is none
}

// A DnodeStatus is the availability of a machine.
type DnodeStatus uint8

// The statuses of a machine. The zero value is DnodeOffline.
const (
	DnodeOffline DnodeStatus = iota
	DnodeReady
	DnodeDropping // it is being removed from the cluster
)

// String returns the status as SHOW DNODES prints it.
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
	Group        id.Group
	Database     string
	Status       meta.GroupState
	Tables       int64
	Onlines      int // members that are master or slave
	Members      []MemberRow
	Learners     []MemberRow    // the replicas on learner hosts; RoleSlave means up to date
	Blocked      bool           // the leader refuses writes because of the option DEGRADE
	Mode         consensus.Mode // considers only voting replicas; see EffectiveMode
	Missing      int            // configured data replicas that are absent or do not vote
	Joining      int            // data replicas that are being added
	Uneven       bool           // the two sites do not each hold half of its voters
	Lag          id.Index       // log entries that its slowest member lacks
	Arbitrator   consensus.ArbitratorState
	Refusal      peer.Refusal  // why the arbitrator no longer votes in this group
	OneCopyAge   time.Duration // see consensus.Status
	OneCopyBytes uint64
	PeerWait     time.Duration // of the local replica; see consensus.Status
	WaitingFor   string        // the machines that the group is waiting for, if it has no leader
	Age          time.Duration
}

// MemberRow is one data replica of a group.
type MemberRow struct {
	Dnode    id.Host
	Role     consensus.Role
	Fault    string
	Snapshot SnapshotProgress
	Joining  bool
	Bytes    uint64 // size on disk
	// FailedEntry is the log entry that the replica failed to apply, or zero.
	FailedEntry id.Index `json:",omitzero"`
	// Irreplaceable means that it has stopped, and that the metadata forbids a new copy. ReplacedRecently is one of the reasons.
	Irreplaceable, ReplacedRecently bool `json:",omitzero"`
}

// SnapshotProgress is the progress of a snapshot transfer in bytes. It is zero if none is in progress. The
// total, Bytes, is an estimate.
type SnapshotProgress struct{ Done, Bytes uint64 }

// Inputs holds one host's information about the cluster at one moment. The functions must not be
// nil, and must not block.
type Inputs struct {
	Now        time.Time
	View       *meta.View
	Interval   time.Duration // between status reports
	Rebuilding bool          // see meta.View.IsRebuilding

	// The observing host.
	Self        id.Host // zero until it is a member
	Directory   id.UUID // the UUID of its data directory
	OwnReport   func() plan.Report
	LocalStatus func(id.Group) (consensus.Status, bool) // of its replica of a group, if it has one

	// Information from the mnode leader.
	Master        id.Host                         // the leader; zero if none is known
	NoMaster      bool                            // this host's reports go unanswered
	Reports       map[id.Host]mnode.RelayedReport // the last report of each host, and its age at Now
	OwnUnready    plan.Unready                    // why the leader considers this host not ready
	Problems      map[id.Host]mnode.DnodeProblem
	Tasks         []plan.Task
	ArbitratorAge time.Duration // time since the leader heard from the arbitrator; negative if unknown

	// This host's own observations of other machines.
	Links         []peer.Link
	ArbitratorErr error         // result of the last lookup call to the arbitrator
	Sighting      peer.Sighting // of the other host of a pair, while this host does not hear it
	ForeignHosts  []ForeignHost // as in Overview
	Successor     string        // as in Overview
	Claims        []netip.Addr  // as in Overview; Build sorts it in place
	Abandoned     []id.UUID     // the directories that tnode recover has abandoned
	// Stale reports whether this host rejects a directory as stale.
	Stale func(id.UUID) bool
	// Succession, if not nil, returns this host's answer to a stale directory of a dnode.
	Succession func(id.Host) Succession
	// Gone returns why a host appears to have gone after lastContact, or "".
	Gone func(u id.UUID, lastContact time.Time) string
	// ClockSkew, if not nil, returns the clock of another host minus this host's. See clock.Clock.Skew.
	ClockSkew func(id.Host) time.Duration
	// Probed returns the problem that a call to a disconnected dnode's endpoint found, or zero.
	Probed func(meta.Dnode) plan.Unready
}

// Build returns the cluster's status as seen from the host that supplied in.
// It replaces in.View if an arbitrator has moved.
func Build(in *Inputs) Overview {
	in.View = withMovedArbitrators(in.View, in.Links)
	v, hosts, links := in.View, in.hostStatuses(), NewLinks(in.Links)
	o := Overview{
		View: v, Self: in.Self, Master: in.Master, Rebuilding: in.Rebuilding,
		ForeignHosts: in.ForeignHosts, Successor: in.Successor, Claims: in.Claims, sighting: in.Sighting,
	}
	slices.SortFunc(o.Claims, netip.Addr.Compare)

	for _, d := range v.CurrentDnodes() {
		row := dnodeRow(d, hosts[d.ID])
		row.ReachesArbitrator = hosts[d.ID].reachesArbitrator(v.Arbitrator)
		row.Learner, row.URL = d.Learner, hosts[d.ID].report.URL
		row.Connected = d.ID == in.Self || links.Connected(d.UUID)
		row.ShutDown = hosts[in.Self].report.Health.Links[d.UUID].ShutDown
		row.Abandoned = slices.Contains(in.Abandoned, d.UUID)
		row.RefusesRows = hosts[d.ID].online && hosts[d.ID].report.RejectsRows
		row.Space = spaceOf(hosts[d.ID].report)
		if h := hosts[d.ID]; h.online {
			row.Health = h.report.Health
			if in.isRecent(h) {
				o.recent = append(o.recent, h.report)
			}
		}
		o.Dnodes = append(o.Dnodes, row)
	}

	o.Arbitrator = in.arbitratorRow(hosts)
	o.Arbitrators = in.arbitratorRows(o.Arbitrator, hosts)

	o.Groups = slices.Grow(o.Groups, len(v.Groups))
	snapshots := reportedSnapshots(hosts)
	for _, g := range v.Groups {
		if in.isNew(g) {
			o.newGroups = append(o.newGroups, g.ID)
		}
		row := in.groupRow(g, hosts, snapshots[g.ID])
		if g.ID != id.Mnode {
			if g.State != meta.Dropping && !v.InTrash(g.ID) {
				o.Groups = append(o.Groups, row)
			}
			continue
		}

		o.Metadata = row
		for i, m := range displayedMembers(g) {
			d, _ := v.Dnode(m.Dnode)
			o.Mnodes = append(o.Mnodes, MnodeRow{
				ID:       d.ID,
				EndPoint: d.EndPoint,
				Role:     row.Members[i].Role,
				Created:  m.Created,
				Age:      row.Age,
			})
		}
	}

	o.Alive = clusterAlive(o)
	o.Tasks = plan.WithRecordedTasks(v, in.Now, in.Tasks)
	return o
}

// clusterAlive returns the result of SHOW CLUSTER ALIVE:
//
//	0  no vgroup has a leader; in a cluster without vgroups, the mnode has none
//	1  all groups have leaders, all hosts and required replicas are online, and nothing blocks writes
//	2  anything in between
func clusterAlive(o Overview) int {
	ledGroups, healthy := 0, len(o.BlockedByDisk()) == 0
	for _, g := range o.Groups {
		if g.hasLeader() {
			ledGroups++
		}
		extra := max(g.Joining-g.Missing, 0) // replicas being added for a move are not required
		if !g.hasLeader() || g.Blocked || g.Onlines < len(g.Members)-extra {
			healthy = false
		}
	}
	for _, d := range o.Dnodes {
		if d.Status == DnodeOffline {
			healthy = false
		}
	}
	switch {
	case o.Rebuilding, o.Master == 0 && ledGroups == 0, len(o.Groups) > 0 && ledGroups == 0:
		return 0
	case healthy && o.Master != 0:
		return 1
	}
	return 2
}

// ForeignHost is a host of another cluster that answers at this host's firstEp or secondEp.
type ForeignHost struct {
	EndPoint string
	Cluster  id.Cluster
}
