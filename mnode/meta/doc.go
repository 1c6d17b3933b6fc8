// Package meta defines the metadata of a cluster and the queries on it: data hosts (dnodes),
// databases, users, pipes to other clusters, and the placement of every replica. It holds no rows
// and no table schemas. Those live in the vnodes; only unfinished super table statements pass
// through here (see [Definition]).
//
// A [View] is the whole metadata as of one entry of the mnode's Raft log. Nothing in this package
// modifies a View. Package command modifies a [View.Clone], and package mnode then publishes it. A
// published View is immutable, so any goroutine may read it without a lock. [View.Check] verifies
// its invariants.
//
// Views are stored and sent as JSON, so the field names of all records are part of the format. The
// package does no I/O and reads no clock. Only [HashPassword], [GeneratePassword] and [View.NextHistory] are random;
// they prepare commands and are never called while one is applied.
//
// A host is identified by its "directory", the UUID of its data directory, and not by its address.
// A witness is the arbitrator's membership in one group. Tags such as R40 cite
// docs/internals/quorum.md, and tags such as P1 cite docs/internals/pipes.md.
package meta
