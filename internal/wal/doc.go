// Package wal implements a write-ahead log that stores the logs of all groups of a host in one
// sequence of segment files, so that one sync covers all groups.
//
// It does not implement Raft rules. The caller decides when to append, truncate and compact.
//
// A file per group would cost a sync per group. Sharing the files avoids that, but interleaves the
// groups' entries. Each group therefore has an in-memory index of their locations (index.go).
// Records are never modified: truncation and compaction append a record and update the index.
//
// # Writing
//
// A [Log] is synchronous: Append changes memory, Flush writes, Sync makes the writes durable, and
// Maintain prepares and reclaims segments. A [Writer] calls the last three from background
// goroutines. A record takes this path:
//
//	Append ──▶ slab in memory ──▶ Flush ──▶ page cache ──▶ Sync ──▶ disk
//	             ▲ Entries reads here, or from the segment
//
// A slab is a write buffer, and a batch is the numbered unit that a Flush ends.
//
// Two techniques make the log fast. Group commit: one sync covers everything appended during the
// previous sync. Preallocation: segments are zero-filled or recycled, so a write changes no file
// metadata.
//
// # Disk space
//
// A segment is recycled once none of its entries is needed and a durable summary (see below) no
// longer lists it. An idle group could keep a whole segment for a few entries, so Maintain copies
// those into the active segment (copyforward.go). While the disk has ample space, the log keeps two
// more spares than it needs, so that a steady load fills no new segments with zeros.
//
// A full disk is recoverable. The log then rejects entries with [ErrFull], and uses a reserve of
// spare segments for other records, such as votes and the compactions that free space. After any
// other write error the state of the disk is unknown, and the log fails until it is reopened.
//
// # Recovery
//
// After a crash, [Open] finds everything that was synced, followed by a prefix of the later
// records. It returns a [DamageError] if data that is known to have been durable is unreadable,
// except for entries that a checkpoint covers (damage.go). A bad sector counts as such damage (sector.go).
// Five rules make this safe:
//
//   - A record's checksum is seeded with its segment number and offset, so stale data in a
//     recycled segment does not parse.
//   - Every batch records the last batch that was durable when it was written, which distinguishes
//     a torn tail from corruption.
//   - Every segment begins with a summary of all groups, so the newest segment determines the
//     content of the log.
//   - A marker file names the newest segment and its size, so its loss or truncation is not mistaken
//     for the end of the log.
//   - After a crash, data that may exist only in the page cache is copied to a fresh segment and
//     synced before it is used.
//
// docs/internals/format/wal.md describes the format.
package wal
