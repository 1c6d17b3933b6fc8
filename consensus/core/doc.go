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
// A data quorum is a majority of all voters that does not count the arbitrator: both of two data
// voters, or three of four. The leader engages the arbitrator when the data quorum stops responding
// or committing (R16). It returns to idle only when the data quorum has every entry that was sent
// to the arbitrator (R17). While the arbitrator is idle, every acknowledged write is thus durable
// on a data quorum (I5), and either of two responsive data voters can win its vote (I7).
//
// Log positions travel in a feed: one idempotent message that replaces the Raft library's appends
// (R11). It covers only entries that are durable on the leader (R10). See feed.go, and
// engagement.go for the state diagram.
//
// With data hosts A and B, of which A leads, an outage of B takes this course:
//
//  1. B stops responding, and writes wait. After Config.SilentAfter, A engages the arbitrator.
//  2. The arbitrator syncs A's log position and acknowledges it. Writes commit again, but their
//     data is only on A.
//  3. If A fails now and B returns, the arbitrator refuses to vote for B, whose log is behind that
//     position. The group waits for A instead of losing acknowledged writes.
//  4. Otherwise B returns and catches up. Once it has kept up for Config.HealthyFor, A stops
//     sending new positions. Without this releasing state, a steady load could keep the arbitrator
//     ahead of B indefinitely.
//  5. When B has every entry whose position was sent, the arbitrator is idle again.
//
// A new leader starts in the releasing state, because it has no record of the positions that its
// predecessors sent. Package arbitrator describes the other side.
//
// # Snapshots
//
// Raft's snapshot message carries only a position and serves as an offer (R3). The follower fetches
// the snapshot itself separately, and then installs it. See snapshot_receive.go for the receiver
// and snapshot_send.go for the sender.
package core
