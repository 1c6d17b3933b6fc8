// Package vnode is one replica of one shard of a database: a state machine that
// consensus feeds with log entries, over a store of its own.
//
// It does not parse SQL, know other shards or talk to other hosts: whoever calls
// it picks the shard by the table's name, takes the read barrier and forwards
// what another host leads.
//
// The life of a write: Write turns rows into blocks in the caller's goroutine,
// the validator checks the statement (validate.go), the batcher packs the statements
// that wait into one log entry, Apply stores the very same block bytes on every replica.
//
// The life of a row: every value has a version, the (stamp, origin) of its write. Where
// blocks of a table overlap, the value with the larger version exists, column by column,
// unless an erasure covers it. That is decided on every read (reader.go), so it does not
// matter in which order blocks arrive or how they were merged since.
//
// Package store keeps the blocks and records, and knows nothing of tables: packer.go
// identifies garbage and builds long blocks for it.
//
// Invariants:
//
//   - Apply depends on nothing but the entries: no clock, no random number, no
//     order of a map, and it reads no file. Two replicas that applied the same log
//     have the same Digest, however their blocks are laid out.
//   - The disk holds the state as of one entry, and a replay begins behind it.
//   - There is always one whole state that the log's checkpoint belongs to: a copy
//     from another replica grows beside it, and takes its place at once.
package vnode
