// Package wal implements a write-ahead log that stores the logs of all groups of a host in one
// sequence of segment files, so that one sync covers all groups.
//
// It does not implement Raft rules. The caller decides when to append, truncate and compact.
//
// A [Log] is synchronous: Append changes memory, Flush writes, Sync makes the writes durable, and
// Maintain prepares and reclaims segments. A [Writer] calls the last three from background
// goroutines. A record takes this path:
//
//	Append ──▶ slab in memory ──▶ Flush ──▶ page cache ──▶ Sync ──▶ disk
//	             ▲ Entries reads here, or from the segment
//
// Two techniques make the log fast. Group commit: one sync covers everything appended during the
// previous sync. Preallocation: segments are zero-filled or recycled, so a write changes no file
// metadata.
//
// Four rules make recovery safe:
//
//   - A record's checksum is seeded with its segment number and offset, so stale data in a
//     recycled segment does not parse.
//   - Every batch records the last batch that was durable when it was written, which distinguishes
//     a torn tail from corruption.
//   - Every segment begins with a summary of all groups, so the newest segment determines the
//     content of the log.
//   - After a crash, data that may exist only in the page cache is copied to a fresh segment and
//     synced before it is used.
//
// docs/internals/format/wal.md describes the format.
package wal
