// Package delta computes the changes that the sink of a pipe lacks, and applies them there.
// Package replication decides when to call it and carries the bytes; its comment has an overview.
//
// At the source, [Extract] builds a [Batch] from log entries. In a resync, [ResyncStep] and [FetchRows]
// build one from stored rows. At the sink, [Deliver] turns each payload of a batch into statements.
// [Summarize] computes a checksum by which two clusters can be compared.
//
// Every function runs in its caller's goroutine. It reads a replica through an apply.LiveView, and
// changes it only by proposing statements. [Source] and [Leader] list all that it can call.
//
// Invariant: a batch carries rows with their versions and the state of tables, and no statements.
// Delivering it twice, late or out of order is therefore harmless.
package delta
