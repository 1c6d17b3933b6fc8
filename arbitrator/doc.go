// Package arbitrator implements the vote-only member of every Raft group with an even number of
// data replicas. It stores votes and log positions for many clusters, and makes them durable before
// it responds. It stores no data, never ticks Raft, opens no connections and never campaigns.
//
// For each replica, the arbitrator keeps a [Record] of tens of bytes: term, vote, commit index and
// the terms of the uncommitted entries. To handle a message, it builds a temporary Raft node from
// the record, steps the message through it, stores the changes and then responds. Records are
// created only by explicit enrolment, so a wiped arbitrator cannot vote twice in a term.
//
// Leaders use the arbitrator lazily; see package consensus/core. While a group's data replicas form
// a quorum, the arbitrator is idle and receives only the commit index every few seconds (a pulse).
// Otherwise it is engaged: it receives heartbeats, and feeds, which carry log positions in place of
// appends. It refuses its vote to a candidate whose log is behind those positions.
//
// [Machine] is a pure state machine that implements the rules of docs/internals/quorum.md (R6, R8, R11b, R12,
// R13, R24 to R30, R35). [Store] maps its state to a WAL. [Server] connects both to the disk and
// the network.
package arbitrator
