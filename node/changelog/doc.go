// Package changelog records the stored values that writes replace, and puts them back.
//
// The leader of a vgroup finds those values (package vnode), and passes them to a Service before it proposes the write.
// The records are ordinary rows of the change log, a database that the first change creates (meta.View.ChangeLog), so
// replication, backups and queries need to know nothing about them. docs/reference/change-log.md describes the columns.
//
//	table.go    the layout of a record, and the creation of the log
//	record.go   stores records, and decides about a write whose record cannot be stored
//	revert.go   REVERT
//	erase.go    deletes the records of what was purged
//	limits.go   keeps the log within KEEP and DISK_PERCENT
//
// A host has one Service. All its durable state is in the log and in the metadata.
//
// Invariants:
//
//   - A write is acknowledged only after its records are, or after CHANGES_UNRECORDED counts them.
//   - Only this package and a super user's restore add records. Package access enforces that.
package changelog
