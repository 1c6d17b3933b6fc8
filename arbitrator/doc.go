// Package arbitrator implements the vote-only member of every Raft group with an even number of
// data replicas. It stores votes and log positions for many clusters, and makes them durable before
// it responds. It stores no data, never ticks Raft, opens no connections and never campaigns.
//
// # Records
//
// For each replica, the arbitrator keeps a [Record] of tens of bytes: term, vote, commit index and
// the terms of the uncommitted entries. To handle a message, it builds a temporary Raft node from
// the record, steps the message through it, stores the changes and then responds. Records are
// created only by explicit enrolment, so a wiped arbitrator cannot vote twice in a term.
//
// # Idle and engaged
//
// Leaders use the arbitrator lazily; see package consensus/core. While a group's data replicas form
// a quorum, the arbitrator is idle and receives only the commit index every few seconds (a pulse).
// Otherwise it is engaged: it receives heartbeats, and feeds, which carry log positions in place of
// appends. It refuses its vote to a candidate whose log is behind those positions.
//
// The leader alone decides between these states. The arbitrator follows the same rules in both, and
// infers the state only for its status output. A healthy leader that uses it also holds a short
// lease, during which other candidates get no vote. Leases are not stored, because losing one can
// cost an election but no data.
//
// # Lost state
//
// Raft is safe only if a voter never forgets a vote or an acknowledgement. The arbitrator guards
// against three ways of forgetting:
//
//   - A crash. No response is sent before its record is durable.
//   - An emptied data directory. The identity is stored with the records, so an empty directory is
//     a new arbitrator, which refuses the replica ids of the old one.
//   - A directory restored from an old copy. Hosts remember its generation, a count of its writes,
//     and reject a lower one. That cluster's records are then tainted: they never vote again, and
//     the cluster enrols new ones. R30 states the limit of this detection.
//
// # Sharing
//
// Without an enrolment key, an arbitrator serves only its first cluster (R56). The clusters that share a key need
// not trust each other. It stores public keys instead of their secrets, and gives each
// a share of the record memory (budget.go) and its own queue (intake.go).
//
// # Structure
//
// [Machine] is a pure state machine that implements the rules of docs/internals/quorum.md (R6, R8, R11b, R12,
// R13, R24 to R30, R35). [Store] maps its state to a WAL. [Server] connects both to the disk and
// the network.
package arbitrator
