// Package disk maintains the data disk of a host. It has three background tasks, each of which
// package node runs in its own goroutine:
//
//   - The [Monitor] maps the free space to a [SpaceLevel], at which the host frees space or rejects writes.
//   - The [Purger] deletes dropped databases and tables when they expire, or when space is short.
//   - The [Scrubber] reads all stored data to detect silent corruption.
//
// Invariant: as the disk fills, rows are rejected before other log entries are, so that there is
// still space for the statements that delete data. The package deletes no files itself. It frees
// space through PURGE statements and by notifying the WAL and the stores.
package disk
