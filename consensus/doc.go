// Package consensus runs all Raft groups of one host. A group consists of data replicas and an
// arbitrator, which takes no part in commits while a majority responds without it.
//
// All decisions are made by the pure state machine in consensus/core. [Host] is its shell: it
// appends to the WAL, sends messages, calls the replicated state machines and transfers snapshots
// between hosts. It contains no protocol rules. In this package, "the machine" is core.Machine,
// and "state machine" is a group's [StateMachine].
//
// # Snapshots
//
// A replica that is new, or too far behind to catch up from the log, fetches a snapshot from
// another replica. It pulls the snapshot in chunks and stores it next to its current state. The
// snapshot is verified and made durable before the WAL refers to it, and the old state is deleted
// only after that. There is therefore always one complete state that matches the WAL's
// checkpoint. An interrupted transfer resumes if the source still has the snapshot open. The
// source lowers the transfer rate when its own writes slow down. See docs/internals/snapshots.md.
//
// This package does not implement the arbitrator. The two share only consensus/peer.
package consensus
