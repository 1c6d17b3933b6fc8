package mnode

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// This file defines the status report that each host sends to the master; report_handler.go
// receives it. The second half, from Quota on, checks the placement of new vgroups against the
// limits that the hosts report.

// A Report is the status that a host sends to the master every status interval, and immediately
// when its replicas change. Reports are kept only in memory.
type Report struct {
	Dnode     id.Host
	UUID      id.UUID
	EndPoint  string
	URL       string `json:",omitempty"` // URL for clients
	Boot      uint64 // counts the starts of this host
	Version   string
	Level     level.Level `json:",omitzero"` // feature level of its binary
	Cores     int
	FreeBytes uint64 `json:",omitzero"` // free space on the disk of dataDir; zero if unknown
	DiskBytes uint64 `json:",omitzero"` // total size of that disk
	Balance   bool   `json:",omitzero"` // the configuration key balance
	Started   time.Time
	// Settings are the configuration keys that must be equal on all hosts.
	Settings map[string]string
	// Done is the index of the View that the host has reconciled its replicas with.
	Done id.Index
	// Seen is the index of the newest View that the host has.
	Seen   id.Index
	Groups []GroupReport // by Group
	// Arbitrator is the UUID of the arbitrator that the host is connected to, or zero.
	Arbitrator id.UUID
	// Secret is the number of the newest cluster secret that the host has. ArbitratorSecret is
	// the number of the secret that the arbitrator has.
	Secret           uint32 `json:",omitempty"`
	ArbitratorSecret uint32 `json:",omitempty"`
	// History holds the leader changes that the host has observed and that its View lacks.
	History consensus.History `json:",omitzero"`
	// Clock is the host's wall clock time when it made the report.
	Clock time.Time
	// Findings are local problems that only the host itself can detect.
	Findings []alarm.Finding `json:"Found,omitempty"`
	Scrub    Scrub           `json:",omitzero"`
	Quota    Quota           `json:",omitzero"`
	DiskPressure
}

// Scrub is the progress of a host's file verification since it started.
type Scrub struct {
	Off      bool      `json:"off,omitzero"` // scrubInterval is 0
	Done     uint64    `json:"done_bytes,omitzero"`
	Bytes    uint64    `json:"bytes,omitzero"`          // approximate total of the running scrub; zero if idle
	Ended    time.Time `json:"ended,omitzero"`          // end of the last complete scrub
	Repaired uint64    `json:"repaired_files,omitzero"` // includes damage found outside a scrub
}

// DiskPressure describes the disk space constraints of a host.
type DiskPressure struct {
	// RejectsRows is set if the disk is too full for rows, so the host's vgroups must reject
	// them. Other entries still fit.
	RejectsRows bool `json:"RefusesRows,omitzero"`
	// ReserveBytes is the space to keep free. Well below it, the host empties the trash.
	ReserveBytes uint64 `json:",omitzero"`
}

// GroupReport is the status of one replica, as reported by its host.
type GroupReport struct {
	consensus.Status
	Epoch  uint64
	Tables int64
	Fault  string // why the replica is stopped; empty if it is running
	// FailedEntry is the index of the log entry that the replica cannot apply, if that is the
	// reason.
	FailedEntry id.Index `json:",omitzero"`
	Usage
	// Shipped is set by the leader of a vgroup that is being split.
	Shipped Shipped `json:",omitzero"`
}

// Usage is the disk usage and write rate of a vgroup replica.
type Usage struct {
	Bytes            uint64        `json:",omitzero"` // size on disk
	WrittenPerSecond uint64        `json:",omitzero"` // entry bytes, averaged over BalanceConfig.Window
	Watched          time.Duration `json:",omitzero"` // how long the rate has been measured
}

// Group returns the status of the host's replica of g.
func (r *Report) Group(g id.Group) (GroupReport, bool) {
	if i, ok := sort.Find(len(r.Groups), func(i int) int { return cmp.Compare(g, r.Groups[i].Group) }); ok {
		return r.Groups[i], true
	}
	return GroupReport{}, false
}

// voters returns the replicas that vote in the configuration that the replica
// has applied.
func (g GroupReport) voters() []id.Replica {
	var out []id.Replica
	for _, m := range g.Members {
		if !m.Learner {
			out = append(out, m.Replica)
		}
	}
	return out
}

func (g GroupReport) member(r id.Replica) (consensus.MemberStatus, bool) {
	if i := slices.IndexFunc(g.Members, func(m consensus.MemberStatus) bool { return m.Replica == r }); i >= 0 {
		return g.Members[i], true
	}
	return consensus.MemberStatus{}, false
}

// Unready is the reason a dnode is not ready. The zero value means that there is none.
type Unready struct {
	Reason string // message with the remedy; versions without Cause read only this
	Cause  Cause  `json:",omitzero"`
	Detail string `json:",omitempty"` // depends on Cause
}

// Cause is the machine-readable form of Unready.Reason.
type Cause uint8

// The causes; their numbers are part of the wire format.
const (
	OtherCause       Cause = iota // see Reason
	SettingsDiffer                // Detail names the keys, with both values
	RemovalBlocked                // offline beyond offlineThreshold but not removable; Detail gives the reason
	NewDirectory                  // a host with a new directory and no cluster responds at its end point
	OutdatedBinary                // its binary is below the cluster's feature level
	Unresolved                    // Detail is a name that the reporting host cannot resolve
	OtherCluster                  // a host of another cluster responds at its end point
	DroppedDirectory              // never joined; a dropped dnode's directory reports from its end point
)

// FoundNewDirectory describes a dnode with the cause NewDirectory.
func FoundNewDirectory() Unready { return newUnready(NewDirectory, "") }

// newUnready returns the Unready for a cause, including its user-visible message.
func newUnready(c Cause, detail string) Unready {
	text := ""
	switch c {
	case SettingsDiffer:
		text = "cfg parameters inconsistent: "
	case RemovalBlocked:
		text = "REMOVAL_BLOCKED: offline for longer than offlineThreshold, but "
	case NewDirectory:
		text = "new directory: is its disk mounted? see SHOW ALARMS"
	case DroppedDirectory:
		text = "the host uses the data directory of a dropped dnode"
	case OutdatedBinary:
		text = outdatedBinaryReason
	}
	return Unready{Reason: text + detail, Cause: c, Detail: detail}
}

// The master checks the limits of the hosts before it proposes new vgroups. Apply does not
// check them, and neither does the repair of a vgroup that has lost a replica.

// Quota holds the limits that protect a host's memory, and the size of its catalog. A zero limit
// is unknown and is not enforced.
type Quota struct {
	MaxVnodes       int                `json:",omitzero"`  // the configuration key supportVnodes
	MaxCatalogBytes int64              `json:",omitzero"`  // the configuration key catalogMemory
	CatalogBytes    map[id.Group]int64 `json:",omitempty"` // catalog size of each replica
}

// CatalogTotal returns the catalog bytes of all replicas of the host.
func (q Quota) CatalogTotal() (total int64) {
	for _, bytes := range q.CatalogBytes {
		total += bytes
	}
	return total
}

func (q Quota) allowsVnodes(n int) bool { return q.MaxVnodes == 0 || n <= q.MaxVnodes }

func (f *Facts) quota(n id.Host) Quota { return f.Hosts[n].Report.Quota }

// Vnodes returns the number of vgroup replicas on a dnode, including those in the trash.
func (v *View) Vnodes(n id.Host) int { return v.replicaCounts()[n] }

// placer chooses the hosts of new vgroups within their supportVnodes.
type placer struct {
	f      *Facts
	layout *balance.Layout
	hosts  []id.Host       // available hosts
	load   map[id.Host]int // replicas, including those placed so far
}

func (f *Facts) placer(v *View, hosts []id.Host) *placer {
	return &placer{f: f, layout: f.layout(v), hosts: hosts, load: v.replicaCounts()}
}

// place chooses the hosts of one vgroup. It skips full hosts, and fails if the vgroup would get
// fewer replicas because of that.
func (p *placer) place(g balance.Group, replicas int) ([]id.Host, error) {
	full := func(n id.Host) bool { return !p.f.quota(n).allowsVnodes(p.load[n] + 1) }
	free := slices.DeleteFunc(slices.Clone(p.hosts), full)
	if len(free) < min(replicas, len(p.hosts)) {
		n := p.hosts[slices.IndexFunc(p.hosts, full)]
		return nil, fail(CodeOutOfVnodes, "Vnodes exhausted: dnode %d would hold more than %d vgroups (supportVnodes), dropped databases included: "+
			"use fewer VGROUPS, PURGE a dropped database, add a host, or raise supportVnodes on that dnode; see docs/reference/limitations.md#limits-on-tables-and-vgroups", n, p.f.quota(n).MaxVnodes)
	}
	chosen := p.layout.Place(g, replicas, candidates(free))
	for _, n := range chosen {
		p.load[n]++
	}
	return chosen, nil
}

// placeDatabase chooses the hosts of all vgroups of a new database.
func placeDatabase(c CreateDatabase, v *View, f *Facts, hosts []id.Host) (places [][]id.Host, err error) {
	p := f.placer(v, hosts)
	places = make([][]id.Host, c.Options.Vgroups)
	for i := range places {
		if places[i], err = p.place(balance.Group{}, c.Options.Replica); err != nil {
			return nil, err
		}
	}
	return places, nil
}

// checkSplitCatalog refuses a split of db into places if a host cannot hold the tables of its
// new vgroups beside those of the old ones.
func (f *Facts) checkSplitCatalog(db Database, places [][]id.Host) error {
	added, parts := map[id.Host]int64{}, int64(len(places)/len(db.Groups))
	for i, hosts := range places {
		var old int64
		for n := range f.Hosts {
			old = max(old, f.quota(n).CatalogBytes[db.Groups[i%len(db.Groups)]])
		}
		for _, n := range hosts {
			added[n] += old / parts
		}
	}
	for _, n := range slices.Sorted(maps.Keys(added)) {
		if q := f.quota(n); q.MaxCatalogBytes > 0 && q.CatalogTotal()+added[n] > q.MaxCatalogBytes {
			return fail(CodeOutOfMemory, "not enough memory to split %s: until the split ends dnode %d needs %d MiB for tables, and its catalogMemory is %d MiB: "+
				"raise catalogMemory, or add a host; see docs/reference/limitations.md#limits-on-tables-and-vgroups", db.Name, n, (q.CatalogTotal()+added[n])>>20+1, q.MaxCatalogBytes>>20)
		}
	}
	return nil
}

// overrun reports whether the catalog is more than a quarter over its limit. A split can cause
// that, because every new vgroup gets a copy of all super tables.
func (q Quota) overrun() bool {
	return q.MaxCatalogBytes > 0 && q.CatalogTotal() > q.MaxCatalogBytes+q.MaxCatalogBytes/4
}
