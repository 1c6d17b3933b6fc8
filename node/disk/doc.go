// Package disk maintains the data disk of a host. Package node runs each of its background tasks in
// its own goroutine:
//
//   - The [Monitor] maps the free space to a [SpaceLevel], at which the host frees space or rejects writes.
//   - [ClusterSpace] adds the disks of the other hosts that have replicas of the same vgroups.
//   - The [Withdrawer] lets vgroups continue without this host while its disk is full.
//   - The [Pruner] removes deleted rows while the host cannot receive the deletions through the log.
//   - The [Purger] deletes the items of the [Trash] when they expire, or when space is short.
//   - The [UsageMeter] measures what fills the disk.
//   - The [Scrubber] reads all stored data to detect silent corruption.
//   - The [Repairer] looks for missing files, lets replicas fetch damaged rows from other hosts, and reports the damage.
//
// Invariant: as the disk fills, rows are rejected before other log entries are, so that there is
// still space for the statements that delete data. The package deletes no files itself. It frees
// space through PURGE statements and by notifying the WAL, the replicas and the stores.
package disk
