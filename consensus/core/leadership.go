package core

import (
	"time"

	"go.etcd.io/raft/v3/tracker"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file declares the state that only a leader has. The Machine owns it, and ready.go creates and
// clears it. Rules such as R15 are in docs/internals/quorum.md.

// leadership is the leader-only state of a replica. It is reset at each election, so that no state
// carries over from an older term.
type leadership struct {
	// The log, and each member's progress. Invariant: termStart <= lastIndex.
	termStart id.Index                        // the leader's own first entry (R39)
	lastIndex id.Index                        // last entry of the library's log
	waiting   []waitingEntry                  // durable here, not committed, oldest first
	backlog   backlog                         // durable here, but not on a data quorum
	newBytes  uint64                          // proposed, and not yet counted in backlog
	proposed  []proposedBytes                 // uncommitted proposals, counted in Machine.uncommitted
	progress  map[id.Replica]tracker.Progress // copy of the library's replication state of each member
	probing   map[id.Replica]sentAppend       // see admitAppend
	heard     map[id.Replica]time.Duration    // last response in this term (R15)

	// The arbitrator (engagement.go, feed.go).
	engagement   engagement // whether the arbitrator takes part in commits
	feeders      []*feeder  // one per arbitrator in either half, by replica id
	lossReported bool       // the arbitrator has revealed a loss of committed entries (powercut.go)

	// Membership changes and snapshots.
	leaveAt    id.Index               // the proposed end of a joint change; zero: none
	catchingUp map[id.Replica]catchUp // members that were offered a snapshot

	// Leader transfers (transfer.go).
	transfer transfer                     // the last leader transfer
	notReady map[id.Replica]time.Duration // when each replica last refused a transfer
	handover handover                     // transfers to a preferred voter (preference.go)

	// Failover reports (failover.go), and the database option DEGRADE (copies.go).
	failover     *pendingFailover // the failover that elected this leader, until its first write
	oneCopySince time.Duration    // since when fewer than two copies keep up; or zero
}

// waitingEntry records when the entries up to last became durable on this host.
type waitingEntry struct {
	last  id.Index
	since time.Duration
}

// proposedBytes counts the bytes of a proposal until it is committed.
type proposedBytes struct {
	last  id.Index
	bytes uint64
}
