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
