// Package vnode implements one replica of one shard (vgroup) of a database. A [Vnode] is a
// state machine: package consensus passes it committed log entries, and it applies them to its
// own store.
//
// The package does not parse SQL, access other shards or communicate with other hosts. The
// caller selects the shard by table name, takes the read barrier, and forwards requests if
// another host is the leader.
//
// # Writes
//
// Write encodes rows into blocks in the caller's goroutine, and the validator checks the
// statement (validate.go). The batcher packs the queued statements into one log entry
// (batcher.go). Apply then stores the same block bytes on every replica.
//
// Before a write is queued, the stored values that it would replace are passed to a [ChangeLog]
// (turns.go, changes.go).
//
// # Versions
//
// Every value has a version: the hybrid logical clock (HLC) timestamp and the origin cluster of
// the write. Where blocks of a table overlap, the value with the larger version wins, column by
// column, unless a range tombstone covers it. Every read resolves this, so the result
// does not depend on the order in which blocks arrived or on how they were compacted.
//
// # Subpackages
//
// This package has the life cycle of a replica: opening, proposing, snapshots and repair. Each of
// its subpackages imports only those that follow it here:
//
//	apply     the state machine, and its read-only LiveView
//	op        statements and their encoding
//	scan      merged reads of rows
//	catalog   tables, schemas and tombstones
//	block     the encoding of rows
//	statedir  the directories of states and snapshots
//	fault     errors
//	store     blocks and key-value records on disk; it has no concept of tables
//	dedup     recent statement IDs
//
// # Invariants
//
//   - Apply depends only on the entries. It does not use the clock, random numbers or map
//     order, and it reads no file. Two replicas that applied the same log have the same Digest,
//     however their blocks are laid out.
//   - The disk holds the state as of one log entry, and replay starts after that entry.
//   - The log's checkpoint always belongs to one complete state. A snapshot from another replica
//     is received into a separate directory and replaces the state atomically.
package vnode
