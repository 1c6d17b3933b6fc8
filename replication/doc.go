// Package replication ships the log of a vgroup to another cluster, and resyncs the data that the
// log no longer covers. It is independent of HTTP and of leadership: package node/pipes starts and
// stops streams, and package vnode encodes batches and applies them at the sink.
//
// A pipe is a record in the mnode that links a source cluster to a sink. A stream is the part of a
// pipe that runs on one vgroup of the source. [Stream] is a pure state machine that decides the
// next action, [Sender] performs it, and [Receiver] routes deliveries to the vgroups of the sink.
//
// Each vgroup of the sink stores a checkpoint per stream (vnode.StreamCheckpoint). The source
// retains its log with a retention pin (vnode.RetentionPin), which also stores the stream's
// progress. A stream begins with a handshake ([Hello] and [Welcome]) that fetches the checkpoints.
// If the log can continue from them, the stream ships committed entries in batches. Otherwise it
// starts a [Resync]: it pins the log at a new entry, the resync start, and ships from there.
// Between batches it compares checksums of the older rows with the sink and sends the ranges that
// differ.
//
// Invariants (docs/internals/pipes.md explains how each is maintained):
//
//   - P1. A version of a value always identifies the same content.
//   - P2. The resulting data depends on the set of deliveries, not on their order, repetition or
//     batching.
//   - P3. Each vgroup of the sink applies entries in order and at most once.
//   - P4. A checkpoint never skips an entry that affects its vgroup. Only committed entries leave a
//     cluster.
//   - P5. Shipping never sends rows to a cluster that is already on their replication path.
//   - P6. A pinned log is compacted only if it exceeds its budget or the disk is full. The stream
//     then resyncs.
//   - P7. A range or table tombstone does not expire while a row that it covers can exist.
//   - P8. No write waits for another cluster.
//   - P9. Rows that are too old, dropped or skipped are counted.
//   - P10. If writes stop and the links work, clusters that replicate in both directions converge to
//     equal checksums.
package replication
