package arbitrator

import (
	"cmp"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the interface between Machine and its shell (Server or the simulator): the
// configuration, the persistent Record, the events that Step takes and the effects that it returns.
// Hosts and arbitrators are identified by the UUIDs of their data directories. Rules such as R25
// are in docs/internals/quorum.md.

// Config holds the machine's timeouts and limits. It is fixed after NewMachine.
type Config struct {
	// Election is the election timeout assumed for a cluster that has not reported its own.
	// Default 500 ms.
	Election time.Duration
	// MaxGroups bounds the groups of one cluster with a vote here; default 4,096.
	MaxGroups int
	// Share is the budget for records, in bytes, that is reserved for each cluster. The
	// default is 36 KiB, or 18 groups, which totals 36 MiB for MaxClusters.
	Share int
	// Common is the additional budget, in bytes, that all clusters share. Default 28 MiB.
	Common int
	// Runs is the maximum number of runs that a record stores; it keeps the newest. A run is a
	// range of entries with the same term. A healthy record has at most one. Default 8.
	Runs int
	// RecoveryWait is how long to wait for other hosts before permitting a forced recovery (R35).
	// The default is 5 s; a live host redials within 2 s.
	RecoveryWait time.Duration
	// PulseDelay is the minimum time between a Write and a later one that holds only pulses and probes (R19).
	// If it is set, the shell must call Step at Machine.Deadline. Default zero.
	PulseDelay time.Duration
}

// ServerPulseDelay is the Config.PulseDelay of a Server. It keeps any number of healthy clusters
// below two syncs a second, and is well below the 5 s after which hosts report a silent arbitrator.
const ServerPulseDelay = 750 * time.Millisecond

// recordRuns is the default of Config.Runs, and the most runs that the store accepts when reading.
const recordRuns = 8

// DefaultConfig returns the hosts' default election timeout, and limits far above the needs of a
// two-host cluster.
func DefaultConfig() Config {
	return Config{
		Election:     500 * time.Millisecond,
		MaxGroups:    4096,
		Share:        36 << 10,
		Common:       28 << 20,
		Runs:         recordRuns,
		RecoveryWait: 5 * time.Second,
	}
}

// Key identifies a Record. Replica is the arbitrator's own replica ID in the group.
type Key struct {
	Cluster id.Cluster
	Group   id.Group
	Replica id.Replica
}

// Compare orders keys by cluster, group and replica.
func (k Key) Compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Cluster, o.Cluster), cmp.Compare(k.Group, o.Group), cmp.Compare(k.Replica, o.Replica))
}

// A Record is the persistent state of one replica (R27): its vote, and its log as positions without
// data.
//
// Invariants:
//
//	Commit <= Last; Runs is empty when they are equal, else Runs[0].First > Commit
//	Runs[i+1].First > Runs[i].First, Runs[i+1].Term > Runs[i].Term, all First <= Last
//	a Retired record holds nothing else
//
// The elements of Runs are never modified once the slice is assigned.
type Record struct {
	Key
	Term       id.Term
	Vote       id.Replica // zero: none in Term
	Commit     id.Index   // entries up to this index are committed and compacted
	CommitTerm id.Term    // of the entry at Commit
	Last       id.Index
	Runs       []peer.Run // the newest terms of the entries in (Commit, Last]
	Tainted    bool       // behind its own acknowledgements: no longer votes (R25)
	Retired    bool       // tombstone: this replica id is never enrolled again (R24)
	Range      bool       // the tombstone covers all ids up to Replica in all groups up to Group (R54)
}

// An Event is an input to Machine.Step.
type Event interface{ event() }

// The events.
type (
	// Received holds the messages of one frame. The shell has verified that From is a host of
	// the cluster. To is the intended arbitrator directory, which the machine checks (R25).
	Received struct {
		Cluster  id.Cluster
		From     id.UUID
		To       id.UUID
		Messages []peer.Message
		// Others lists the cluster's connected hosts, except From. It is set only if a message
		// requests a forced recovery.
		Others []ConnectedHost
		// ClusterLimit is true if the cluster is unknown and MaxClusters is reached.
		ClusterLimit bool
	}

	// Synced reports that every Write up to and including Seq is durable.
	Synced struct{ Seq uint64 }

	// RolledBack reports that a host of the cluster has seen a later state of this directory,
	// which is therefore stale (R30).
	RolledBack struct{ Cluster id.Cluster }
)

func (Received) event()   {}
func (Synced) event()     {}
func (RolledBack) event() {}

// Effect is one thing that the shell must do. Effects of one Step come in this
// order: at most one Write, then sends, then reports.
type Effect interface{ effect() }

// The effects.
type (
	// Write changes the store. A crash may leave only a prefix of the changes. The shell
	// responds with Synced{Seq}. Seq increases by one with each Write over the life of the
	// directory; it is the generation of R30.
	Write struct {
		Seq       uint64
		Survivors []Survivor // changed grants of a forced recovery, to be written before Records
		Records   []Record   // changed or new; no key twice
		Removed   []Key      // deleted; disjoint from Records
	}

	// Send hands messages to a host as one frame. It may be lost.
	Send struct {
		Cluster  id.Cluster
		To       id.UUID
		Messages []peer.Message
	}

	// Report is an event to be logged for operators.
	Report struct {
		Message string // a constant message, for the log
		Args    []any  // slog pairs
		IsError bool   // an operator must intervene
	}
)

func (Write) effect()  {}
func (Send) effect()   {}
func (Report) effect() {}
