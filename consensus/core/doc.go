// Package core implements the Raft groups of one host as a pure state machine: [Machine.Step]
// takes events and returns effects. It implements every rule of docs/internals/quorum.md that applies to a
// data host; R1, I7 and similar references point to that document.
//
// The package reads no clock, starts no goroutine and opens no file or connection. A shell does
// that on its behalf: package consensus in production, and test/sim in the simulation.
//
// # The lazy arbitrator
//
// A group with an even number of data voters has one more voter, the arbitrator (witness in
// identifiers). It stores votes and log positions, but no data. If it took part in every commit,
// the leader and the arbitrator could acknowledge a write that only one data replica has. The
// other replica could then not be elected if the leader failed.
//
// The leader therefore withholds appends from the arbitrator while the data replicas form a
// quorum by themselves. Raft cannot distinguish this from a slow network, so Raft's safety
// argument holds unchanged. For each group, the arbitrator is in one of three states ([ArbitratorState]):
//
//	idle       It receives votes, and the commit index every 5 s (a pulse).
//	engaged    It receives all log positions and counts towards commits.
//	releasing  It receives no new positions while the data replicas catch up.
//
// The leader engages the arbitrator when the data quorum stops responding or committing (R16). It
// returns to idle only when the data quorum has every entry that was sent to the arbitrator (R17).
// While the arbitrator is idle, every acknowledged write is thus durable on a data quorum (I5),
// and either of two responsive data voters can win its vote (I7).
//
// Log positions travel in a feed: one idempotent message that replaces the Raft library's appends
// (R11). It covers only entries that are durable on the leader (R10). See feed.go.
//
// # Snapshots
//
// Raft's snapshot message carries only a position and serves as an offer (R3). The follower fetches
// the snapshot itself separately, and then installs it. See snapshot_receive.go for the receiver
// and snapshot_send.go for the sender.
package core
