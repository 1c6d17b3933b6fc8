// Package store keeps what one replica of a shard holds: blocks of rows, and small records.
// It does not know what is inside either: a Catalog does.
//
//	        Add             flush                        merge, sweep
//	log ──────────▶ head ──────────▶ files by window ───────────────▶ files
//	    Set, Delete         flush                 └─ too old ─▶ removed
//	    ──────────▶ records ───────▶ one file
//
// The head and the records are in memory, and the log is their durability. A file never
// changes, and none is mapped: a full or bad disk is an error, not a signal.
// docs/format/store.md has the bytes.
//
// Invariants:
//
//   - The manifest names exactly the state as of one index of the log. What it names is
//     synced before, and what it named is removed after.
//   - Merges and sweeps judge by the records that the manifest names, never by newer ones.
//   - No byte of a file is used before its checksum was compared. What fails is repaired: damage.go.
//   - Where blocks lie changes nothing that a reader sees. Replicas flush and merge when
//     they like.
package store
