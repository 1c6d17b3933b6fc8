// Package scan reads the live rows of tables from an immutable view of a store.
//
// The blocks of a table may overlap. A [Reader] merges them: for each timestamp and column it keeps
// the newest version that no range tombstone covers. It yields each sequence of rows as a [RowRun].
// Everything else is built on it:
//
//   - [Scanner] answers a [Query].
//   - [Export] reads a whole replica for a backup or a digest.
//   - [RowHasher] computes the checksum by which rows are compared.
//   - [Builder], [Packer] and [NewStoreCatalog] rewrite rows as large blocks.
//
// The caller opens and closes the view. Only a Scanner takes the store's lock, briefly, through
// [store.View.CompactTail] and [store.View.MergeHead].
// None of the types is safe for concurrent use.
//
// Invariant: the rows that are read do not depend on the order in which blocks arrived, or on how
// they were compacted.
package scan
