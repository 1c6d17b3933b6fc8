// Package vnode is one replica of one shard of a database: a state machine that
// consensus feeds with log entries, over a Badger store of its own.
//
// It does not parse SQL, know other shards or talk to other hosts: whoever calls
// it picks the shard by the table's name, takes the read barrier and forwards
// what another host leads.
//
// The life of a write: Write turns rows into blocks in the caller's goroutine,
// the batcher packs the statements that wait into one log entry, Apply stores
// the very same block bytes on every replica.
//
// The life of a row: a block is named by table, first timestamp and stamp. Where
// blocks of a table overlap, the row with the larger (stamp, origin) is the one
// that exists; that is decided on every read, so it does not matter in which
// order blocks arrive or how they were merged since.
//
// Invariants:
//
//   - Apply depends on nothing but the entries: no clock, no random number, no
//     order of a map. Two replicas that applied the same log have the same
//     Digest, however their blocks are laid out.
//   - Apply may meet the effects of later entries (after a power cut the log is
//     replayed over them). What an entry creates is named by its place in the
//     log, so it is known at once whether something is older or newer than the
//     entry at hand. Statements about the trash are the exception: see barrier.go.
//   - There is always one whole state that the log's checkpoint belongs to: a copy
//     from another replica grows beside it, and takes its place at once.
//   - Only the compactor removes blocks, and only in the transaction that puts
//     the merged one in their place, or once nobody can see them any more.
//
// The seam. One part of this package follows the log: it proposes and applies, makes
// checkpoints, gives and takes copies, and knows which tables there are. The other
// part keeps rows, and may give way to another format: apart.go, keys.go, cursor.go,
// scan.go, aggregate.go, compactor.go, merge.go, pieces.go, loader.go, tablefile.go,
// scrub.go. Blocks (block*.go, bits.go, packed.go) belong to both, as entries hold them.
//
// No interface lies between the parts: what an entry does to tables and to rows is one
// transaction of one Badger store, and a reader sees both as of one moment. What the
// first part asks of the second is this:
//
//	putRows               apply_rows.go: an insert stores a block; apply_adopt.go: a shipment does
//	compactor.drop        apply_tables.go: the rows of a dropped table may go
//	copyBlocks            apply_trash.go: an undropped table gets the rows of its namesake
//	compactor.obsolete    state.go: a checkpoint forgets tables of which nothing is left
//	syncStore             state.go: a checkpoint makes everything last
//	newScan, newReader    digest.go, export.go: the rows of one moment, in order; a split reads by Export.runs
//	pieceReader, loader   snapshot.go, copy.go: a store is read, and made, record by record
package vnode
