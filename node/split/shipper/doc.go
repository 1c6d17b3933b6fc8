// Package shipper copies the tables and rows of a vgroup to its successors, the new vgroups of a
// split. Package split decides when, and carries the requests.
//
// A [Shipper] runs passes on the old vgroup's leader, and [Adopt] handles its requests on the leader
// of a successor. Both read a replica through an apply.LiveView, and Adopt changes one only by proposing
// statements. A Shipper's state is in memory only: a new leader resumes by comparing checksums.
//
// Invariants: after a pass, the successors have every write that was acknowledged before it began.
// Every request that changes a successor carries a fencing token, so a former leader cannot undo
// the work of the current one.
package shipper
