package mnode

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// Report is what a host says of itself to the mnode master, every status
// interval and at once when something about its replicas changes. Reports are
// kept in the master's memory only.
type Report struct {
	Dnode     id.Host
	UUID      id.UUID
	EndPoint  string
	URL       string `json:",omitempty"` // where it serves clients
	Boot      uint64 // counts the starts of this host
	Version   string
	Level     level.Level `json:",omitzero"` // what its program can read
	Cores     int
	FreeBytes uint64 `json:",omitzero"` // on the disk of dataDir; zero: not known
	DiskBytes uint64 `json:",omitzero"` // of that disk, used and free
	Balance   bool   `json:",omitzero"` // its key balance
	Started   time.Time
	// Settings are the configuration keys that must be equal on all hosts (A38).
	Settings map[string]string
	// Done is the View that the host's replicas are equal to.
	Done id.Index
	// Seen is the newest View that the host has.
	Seen   id.Index
	Groups []GroupReport // by Group
	// Arbitrator is the directory at the other end of this host's connection
	// to the arbitrator, zero while there is none.
	Arbitrator id.UUID
	// Secret is the number of the newest cluster secret that the host has, and
	// ArbitratorSecret that of the one which Arbitrator knows.
	Secret           uint32 `json:",omitempty"`
	ArbitratorSecret uint32 `json:",omitempty"`
	// History is what the host has seen of changes of master and is not in the
	// View that it has.
	History consensus.History `json:",omitzero"`
	// Clock is what this host's clock showed when it made the report.
	Clock time.Time
	// Findings are what the host finds wrong with itself and no other can see.
	Findings []alarm.Finding `json:"Found,omitempty"`
	Scrub    Scrub           `json:",omitzero"`
	Quota    Quota           `json:",omitzero"`
	Room
}

// Scrub is how far a host has checked its files since it started.
type Scrub struct {
	Off      bool      `json:"off,omitzero"` // scrubInterval is 0
	Done     uint64    `json:"done_bytes,omitzero"`
	Bytes    uint64    `json:"bytes,omitzero"`          // about, of the scrub under way; zero: none is
	Ended    time.Time `json:"ended,omitzero"`          // the last one that read everything
	Repaired uint64    `json:"repaired_files,omitzero"` // whoever found them damaged
}

// Room is what a host asks of others for the sake of its disk.
type Room struct {
	// RefusesRows: it has room for all entries but rows, so its vgroups are to take none.
	RefusesRows bool `json:",omitzero"`
	// ReserveBytes are to stay free: with much less it empties the trash.
	ReserveBytes uint64 `json:",omitzero"`
}

// GroupReport is one replica as its host sees it.
type GroupReport struct {
	consensus.Status
	Epoch  uint64
	Tables int64
	Fault  string // not empty: the replica is stopped, with the reason
	// FailedEntry is the index of the log entry that the replica cannot apply, if that is the reason.
	FailedEntry id.Index `json:",omitzero"`
	Usage
	// Shipped is set by the master of a vgroup that is being split.
	Shipped Shipped `json:",omitzero"`
}

// Usage is what a replica of a vgroup costs its host.
type Usage struct {
	Bytes            uint64        `json:",omitzero"` // on the disk
	WrittenPerSecond uint64        `json:",omitzero"` // bytes of entries: the mean of BalanceConfig.Window
	Watched          time.Duration `json:",omitzero"` // for how long that was measured
}

// Group returns the report's line about a group.
func (r *Report) Group(g id.Group) (GroupReport, bool) {
	return deref(search(r.Groups, func(i int) int { return cmp.Compare(g, r.Groups[i].Group) }))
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
	return find(g.Members, func(m consensus.MemberStatus) bool { return m.Replica == r })
}

// Unready is why a dnode does not count as ready. Zero: nothing is against it.
type Unready struct {
	Reason string // for people, with the next step; all that programs before the cause know
	Cause  Cause  `json:",omitzero"`
	Detail string `json:",omitempty"` // of the cause
}

// Cause is what programs go by.
type Cause uint8

// The causes; their numbers are part of the wire format.
const (
	OtherCause       Cause = iota // the reason says it
	SettingsDiffer                // Detail names the keys, with both values
	RemovalBlocked                // away for longer than offlineThreshold, and still a member: Detail says why
	NewDirectory                  // a host that is in no cluster answers at its end point, with another directory
	OlderProgram                  // it can't read what the cluster writes
	Unresolved                    // Detail is the name that does not resolve on the host that says so
	OtherCluster                  // a host of another cluster answers at its end point
	DroppedDirectory              // it has never joined, and a host reports from its end point with the directory of a dropped dnode
)

// FoundNewDirectory describes a dnode with the cause NewDirectory.
func FoundNewDirectory() Unready { return because(NewDirectory, "") }

// because is a cause in the words that users read.
func because(c Cause, detail string) Unready {
	text := ""
	switch c {
	case SettingsDiffer:
		text = "cfg parameters inconsistent: "
	case RemovalBlocked:
		text = "REMOVAL_BLOCKED: longer away than offlineThreshold, but "
	case NewDirectory:
		text = "new directory: is its disk mounted? see SHOW ALARMS"
	case DroppedDirectory:
		text = "it runs with the directory of a dnode that was dropped"
	case OlderProgram:
		text = olderProgram
	}
	return Unready{Reason: text + detail, Cause: c, Detail: detail}
}

// The master checks the limits of the hosts before it proposes new vgroups. Apply does not
// check them, and neither does the repair of a vgroup that has lost a replica.

// Quota is the limits that protect a host's memory, and the size of its catalog. A zero limit
// is unknown, and refuses nothing.
type Quota struct {
	MaxVnodes       int                `json:",omitzero"`  // its key supportVnodes
	MaxCatalogBytes int64              `json:",omitzero"`  // its key catalogMemory
	CatalogBytes    map[id.Group]int64 `json:",omitempty"` // of each of its replicas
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
func (v *View) Vnodes(n id.Host) int { return v.load()[n] }

// placer chooses the hosts of new vgroups within their supportVnodes.
type placer struct {
	f      *Facts
	layout *balance.Layout
	hosts  []id.Host       // that answer
	load   map[id.Host]int // replicas, including those placed so far
}

func (f *Facts) placer(v *View, hosts []id.Host) *placer {
	return &placer{f: f, layout: f.layout(v), hosts: hosts, load: v.load()}
}

// place chooses the hosts of one vgroup. It skips full hosts, and fails if the vgroup would get
// fewer replicas because of that.
func (p *placer) place(g balance.Group, replicas int) ([]id.Host, error) {
	full := func(n id.Host) bool { return !p.f.quota(n).allowsVnodes(p.load[n] + 1) }
	free := slices.DeleteFunc(slices.Clone(p.hosts), full)
	if len(free) < min(replicas, len(p.hosts)) {
		n := p.hosts[slices.IndexFunc(p.hosts, full)]
		return nil, fail(CodeOutOfVnodes, "Vnodes exhausted: dnode %d would hold more than %d vgroups (supportVnodes), dropped databases included: "+
			"use fewer VGROUPS, PURGE a dropped database, add a host, or raise supportVnodes there; see docs/operate/limits.md", n, p.f.quota(n).MaxVnodes)
	}
	chosen := p.layout.Place(g, replicas, candidates(free))
	for _, n := range chosen {
		p.load[n]++
	}
	return chosen, nil
}

// place chooses the hosts of all vgroups of a new database.
func (c CreateDatabase) place(v *View, f *Facts, hosts []id.Host) (places [][]id.Host, err error) {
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
				"raise that, or add a host; see docs/operate/limits.md", db.Name, n, (q.CatalogTotal()+added[n])>>20+1, q.MaxCatalogBytes>>20)
		}
	}
	return nil
}

// overrun reports whether the catalog is more than a quarter over its limit. A split can cause
// that, because every new vgroup gets a copy of all super tables.
func (q Quota) overrun() bool {
	return q.MaxCatalogBytes > 0 && q.CatalogTotal() > q.MaxCatalogBytes+q.MaxCatalogBytes/4
}
