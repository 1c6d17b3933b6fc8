package mnode

import (
	"cmp"
	"time"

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
