package plan

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file defines the status report that each host sends to the mnode master. Reports travel as
// JSON between versions, so their field names are part of the wire format. A received report is
// shared between goroutines and is never modified. The file also defines Unready, the reason why a
// dnode is not ready.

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
	FreeBytes uint64      `json:",omitzero"` // free space on the disk of dataDir; zero if unknown
	DiskBytes uint64      `json:",omitzero"` // total size of that disk
	Balance   bool        `json:",omitzero"` // the configuration key balance
	Labels    meta.Labels `json:",omitzero"` // the configuration key labels
	Started   time.Time
	// Settings are the configuration keys that must be equal on all hosts.
	Settings map[string]string
	// Done is the index of the last View for which the host has created and removed its replicas.
	Done id.Index
	// Seen is the index of the newest View that the host has.
	Seen   id.Index
	Groups []GroupReport // sorted by Group
	// Arbitrator is the UUID of the arbitrator that the host is connected to, or zero.
	Arbitrator id.UUID
	// Secret is the number of the newest cluster secret that the host has. ArbitratorSecret is
	// the number of the secret that the arbitrator has.
	Secret           uint32 `json:",omitempty"`
	ArbitratorSecret uint32 `json:",omitempty"`
	// Spare and SpareSecret are like Arbitrator and ArbitratorSecret, for the spare arbitrator.
	Spare       id.UUID `json:",omitzero"`
	SpareSecret uint32  `json:",omitempty"`
	// History holds the leader changes that the host has observed and that its View lacks.
	History consensus.History `json:",omitzero"`
	// Findings are local problems that only the host itself can detect.
	Findings []alarm.Finding `json:"Found,omitempty"`
	Scrub    Scrub           `json:",omitzero"`
	Quota    Quota           `json:",omitzero"` // limits on replicas and catalog memory
	// PinnedSplits are the epochs of the splits whose old vgroups the host's queries still read.
	PinnedSplits []uint64 `json:",omitempty"`
	// Health holds the results of its background probes.
	Health core.HostHealth `json:",omitzero"`
	// TLS is nil if the host's version does not report it.
	TLS *TLS `json:",omitempty"`
	DiskPressure
}

// TLS describes the certificate that a host presents to clients. It is zero without TLS.
type TLS struct {
	Issuers     []string `json:",omitempty"` // identify the CAs of its chain
	CoversFQDN  bool     `json:",omitzero"`
	SharedNames []string `json:",omitempty"` // those of serviceAddress, tlsNames and certificateNames that it covers
}

// Reaches reports whether the host is connected to u, its arbitrator or the spare, and its probes
// there have not failed.
func (r *Report) Reaches(u id.UUID) bool {
	connected := r.Arbitrator == u || r.Spare == u
	return connected && !u.IsZero() && r.Health.Links[u].Result != core.ProbeFailed
}

// Scrub is the progress of a host's file verification.
type Scrub struct {
	Off      bool      `json:"off,omitzero"` // scrubInterval is 0
	Done     uint64    `json:"done_bytes,omitzero"`
	Bytes    uint64    `json:"bytes,omitzero"`          // approximate total of the running scrub; zero if idle
	Ended    time.Time `json:"ended,omitzero"`          // end of the last complete scrub
	Repaired uint64    `json:"repaired_files,omitzero"` // includes damage found outside a scrub; since the host started
	// Round is about how long it takes to read every file once, including the pause between scrubs.
	Round time.Duration `json:"round_ns,omitzero"`
}

// DiskPressure describes the disk space constraints of a host.
type DiskPressure struct {
	// RejectsRows is set if the disk is too full for rows, so the host's vgroups must reject
	// them. Other entries still fit.
	RejectsRows bool `json:"RefusesRows,omitzero"`
	// ReserveBytes is the space to keep free. Well below it, the host empties the trash.
	ReserveBytes uint64 `json:",omitzero"`
	// UnwritableFor is how long the host has been unable to store a replica: its disk hangs or is
	// completely full, or creating files fails.
	UnwritableFor time.Duration `json:",omitzero"`
}

// GroupReport is the status of one replica, as reported by its host. Package reportcodec also has a
// binary encoding of its fields.
type GroupReport struct {
	consensus.Status
	Epoch  uint64 // meta.Group.Epoch, the log index of the group's creation
	Tables int64  `json:",omitzero"`
	Fault  string `json:",omitzero"` // why the replica is stopped; empty if it is running
	// FailedEntry is the index of the log entry that the replica cannot apply, if that is the
	// reason.
	FailedEntry id.Index `json:",omitzero"`
	Usage
	// Shipped is the progress of copying data in a split. Only the leader of an old vgroup sets it.
	Shipped SplitProgress `json:",omitzero"`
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

// ForDisplay returns a smaller copy of r for hosts that only display it. A replica's list of members
// is omitted unless the replica leads, or the list shows the progress of a snapshot.
func (r Report) ForDisplay() Report {
	copying := func(m consensus.MemberStatus) bool { return m.CopyBytes > 0 }
	r.Groups = slices.Clone(r.Groups)
	for i := range r.Groups {
		if g := &r.Groups[i]; g.Leader != r.UUID && !slices.ContainsFunc(g.Members, copying) {
			g.Members = nil
		}
	}
	return r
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

// SplitProgress is the progress of a vgroup's leader in copying its data to the new vgroups of a split.
type SplitProgress struct {
	Pass         int           // current pass, starting at 1
	Done, Tables int64         // tables copied and total tables in this pass
	Bytes        int64         // total over all passes
	Round        uint64        // split round in which the last complete pass began
	Took         time.Duration // duration of that pass, or of the current one if longer
	Final        bool          // that pass ran while sealed, so the copy is complete
	Fault        string        `json:",omitempty"`
}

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

// overrun reports whether the catalog is more than a quarter over its limit. A split can cause
// that, because every new vgroup gets a copy of all super tables.
func (q Quota) overrun() bool {
	return q.MaxCatalogBytes > 0 && q.CatalogTotal() > q.MaxCatalogBytes+q.MaxCatalogBytes/4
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
	Diverged                      // it has stopped because its log conflicts with that of another host
	NotInUse                      // an arbitrator that no group needs
)

// FoundNewDirectory describes a dnode with the cause NewDirectory.
func FoundNewDirectory() Unready { return NewUnready(NewDirectory, "") }

// NewUnready returns the Unready for a cause, including its user-visible message.
func NewUnready(c Cause, detail string) Unready {
	text := ""
	switch c {
	case SettingsDiffer:
		text = "cfg parameters inconsistent: "
	case RemovalBlocked:
		text = "cannot be removed: offline for longer than offlineThreshold, but "
	case NewDirectory:
		text = "new directory: its disk may not be mounted"
	case DroppedDirectory:
		text = "the host uses the data directory of a dropped dnode"
	case OutdatedBinary:
		text = OutdatedBinaryReason
	}
	return Unready{Reason: text + detail, Cause: c, Detail: detail}
}

// OutdatedBinaryReason is the offline reason for a dnode whose binary is below the cluster's feature level.
const OutdatedBinaryReason = "its tnode version is too old: install the version that the other hosts run"
