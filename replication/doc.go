// Package replication ships the log of a vgroup to another cluster, and resyncs the data that the
// log no longer covers. It is independent of HTTP and of leadership: package node/pipes starts and
// stops streams, and package delta builds batches and applies them at the sink.
//
// A pipe is a record in the mnode that links a source cluster to a sink. A stream is the part of a
// pipe that runs on one vgroup of the source. [Stream] is a pure state machine that decides the
// next action, [Sender] performs it, and [Receiver] routes deliveries to the vgroups of the sink.
//
//	leader of a source vgroup          any host of the sink     leader of a sink vgroup
//	log ─▶ delta.Extract ─▶ Sender ──▶ Receiver ──────────────▶ delta.Deliver ─▶ log
//
// # Why not replay the statements?
//
// Both clusters may accept writes, and may have different numbers of vgroups, so their statements
// have no common order. A stream therefore sends data that can be merged in any order. Rows carry
// their versions, and the newer value wins. For any other statement, the stream sends the resulting
// state of the table, including its tombstones. Tables and columns are matched by name.
//
// # Shipping
//
// Each vgroup of the sink stores a checkpoint per stream (op.StreamCheckpoint), atomically with the
// rows. The source retains its log with a retention pin (apply.RetentionPin), which also stores the
// stream's progress. Both are replicated, so a new leader on either side resumes the stream.
//
// A stream begins with a [HandshakeRequest] that fetches the checkpoints. If the log
// can continue from them, the stream ships committed entries, one batch at a time. Each delivery
// names the checkpoint that it is based on, and the sink refuses it if that has changed. After a
// failure the stream backs off and repeats the handshake, which shows how much has arrived.
//
// # Resync
//
// The log is not enough for a new pipe, after the pin has exceeded its budget, or when either side
// has lost data. The stream then starts a [Resync]: it pins the log at a new entry, the resync
// start, and ships from there. Between batches it compares checksums of the older rows with the
// sink and sends the ranges that differ. The resync ends after a pass that finds no missing row.
// If only the log is missing, it compares only the days that have changed since the sink's checkpoints.
//
// # Ownership
//
// One goroutine owns each Sender and its Stream, and publishes a [Status] for the others. A
// Receiver has no state. Both change a replica only through its log.
//
// # Invariants
//
// docs/internals/pipes.md explains how each is maintained.
//
//   - P1. A version of a value always identifies the same content.
//   - P2. The resulting data depends on the set of deliveries, not on their order, repetition or
//     batching.
//   - P3. Each vgroup of the sink applies entries in order and at most once.
//   - P4. A checkpoint never skips an entry that affects its vgroup, except for tables that are
//     recorded as suspended (suspend.go) or skipped. Only committed entries leave a cluster.
//   - P5. Shipping never sends rows to a cluster that is already on their replication path.
//   - P6. A pinned log is compacted only if it exceeds its budget or the disk is full. The stream
//     then resyncs.
//   - P7. A range or table tombstone does not expire while a row that it covers can exist.
//   - P8. No write waits for another cluster.
//   - P9. Rows that are too old, dropped or skipped are counted.
//   - P10. If writes stop and the links work, clusters that replicate in both directions converge to
//     equal checksums. The tags and definition of a series that has expired at any of them are exempt.
//   - P11. A removal from before a pipe removes nothing from a table that its sink has created itself.
package replication
