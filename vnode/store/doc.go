// Package store is the storage engine of one replica of a shard. It stores blocks of rows and
// small key-value records. Both are opaque to it; a [Catalog] interprets them.
//
//	        Add             flush                        compaction
//	log ──────────▶ head ──────────▶ files by window ───────────────▶ files
//	    Set, Delete         flush                 └─ too old ─▶ removed
//	    ──────────▶ records ───────▶ base and delta files
//
// # Design
//
// Rows arrive roughly in time order and expire in time order. A general LSM tree would write each
// row to a second log, and would mix old and new rows in its files. This store has no log of its
// own, and partitions its files by time window, so most expired rows are removed as whole files.
//
// A [Series] is the rows of one table, and a [Block] is a group of them. Blocks may overlap in
// time. An update is a newer block and a deletion is a tombstone among the [Records], so nothing is
// changed in place.
//
// # Writing
//
// The goroutine that applies the Raft log locks the [Store], calls Add, Set and Delete, and ends
// the batch with Commit. New blocks go to the head. The head and the records are in memory; the
// Raft log makes them durable until the next flush.
//
// A flush freezes the head and starts a new one. Without the lock, it writes the frozen head to
// files by time window, writes the changed records to one file, and replaces the manifest, which lists
// the files. [Store.Durable] then allows the log to be truncated. After a crash, [Open] loads the
// manifest and the caller replays the log from its index. Files that it does not list are removed.
//
// # Reading
//
// A [View] is a snapshot of the head, the records and the list of files. It is taken under the lock
// and read without it, and keeps its files on disk until it is closed. A [Reader] returns the
// blocks of a series by first timestamp. The caller decodes them, resolves overlaps and applies
// tombstones. [Reader.ValuesEnd] and [Reader.ValuesStart] let it skip the times at which some columns
// have no value (column_times.go).
//
// # Compaction
//
// Compaction removes expired files, merges the files of one window, and rewrites a file that has
// many deleted or expired rows. Files whose blocks overlap are merged sooner if they are read
// (overlap.go). [Store.Run] has one goroutine for compaction and one for flushes. All
// stores of a host share a [Disk], which bounds their unflushed data, reserves disk space before
// files are written, and lets one store compact at a time.
//
// # Damage and transfer
//
// When a read or [Store.Scrub] finds a bad checksum, the affected rows become a [DamagedRange].
// Reads of that range fail, and other reads continue. The caller fetches the rows from another
// replica and passes them to [Store.Fill]. A [Dump] and a [Loader] copy a store to another
// host, or only what that host lacks.
//
// Files are immutable and never memory-mapped, so a full or failing disk causes an error and not
// a signal. docs/internals/format/store.md describes the format.
//
// # Invariants
//
// The store keeps these invariants:
//
//   - The manifest describes exactly the state as of one log index. New files are synced before
//     it is replaced, and obsolete files are removed afterwards.
//   - Compaction uses the records that the manifest references, never newer ones.
//   - No byte of a file is used before its checksum is verified. Data that fails the check is
//     repaired; see damage.go.
//   - The location of blocks does not affect the result of a read, so replicas flush and compact
//     independently.
package store
