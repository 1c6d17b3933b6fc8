// Package replication ships the log of a vgroup to another cluster, and finds what that lacks where
// the log does not reach. It knows neither HTTP nor who leads: node/pipes begins and ends streams, and
// package vnode says what is in a parcel and what it does at the sink.
//
// A pipe is a record in the mnode. A stream is a pipe at one vgroup of the source. [Stream] decides what
// it does next, [Sender] does it, and [Receiver] brings what comes to the vgroups of the sink.
//
// Invariants (docs/pipes.md says how each is kept):
//
//   - P1. A version of a value names one content for ever.
//   - P2. What exists follows from the set of deliveries, not from their order, number or cut.
//   - P3. Entries have effect once in each vgroup of the sink, in order, or not at all.
//   - P4. A position passes nothing that concerns its vgroup. Only committed entries leave a cluster.
//   - P5. Shipping brings no cluster rows whose path names it.
//   - P6. A held log is cut only beyond its budget or on a full disk. Then the stream repairs.
//   - P7. Age removes no erasure and no drop while a row can exist that it is about.
//   - P8. No write waits for another cluster.
//   - P9. Rows that are too old, dropped or skipped are counted.
//   - P10. With writers stopped and links whole, clusters that are joined both ways get equal summaries.
package replication
