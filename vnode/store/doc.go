// Package store is the storage engine of one replica of a shard. It stores blocks of rows and
// small key-value records. Both are opaque to it; a [Catalog] interprets them.
//
//	        Add             flush                        merge, sweep
//	log ──────────▶ head ──────────▶ files by window ───────────────▶ files
//	    Set, Delete         flush                 └─ too old ─▶ removed
//	    ──────────▶ records ───────▶ one file
//
// New blocks go to the head. The head and the records are in memory; the Raft log makes them
// durable until the next flush. A flush writes the head to files, grouped by time window, writes
// all records to one file, and replaces the manifest. Compaction removes expired files, merges
// files of one window, and sweeps a file, that is, rewrites it without its deleted and expired
// rows. A [View] is a snapshot that keeps its files on disk until it is closed.
//
// Files are immutable and never memory-mapped, so a full or failing disk causes an error and not
// a signal. docs/internals/format/store.md describes the format.
//
// Invariants:
//
//   - The manifest describes exactly the state as of one log index. New files are synced before
//     it is replaced, and obsolete files are removed afterwards.
//   - Compaction uses the records that the manifest references, never newer ones.
//   - No byte of a file is used before its checksum is verified. Data that fails the check is
//     repaired; see damage.go.
//   - The location of blocks does not affect the result of a read, so replicas flush and compact
//     independently.
package store
