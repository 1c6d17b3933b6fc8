// Package ingest writes rows to tables, and creates child tables on demand. Writer.Insert takes an
// SQL INSERT, and Writer.Write takes typed rows from any other protocol.
//
// The host that receives the rows checks the account's rights, validates every row against its
// table's schema, and collects one batch for each vgroup (shard). Only then does it send the
// batches to their leaders, in parallel.
//
// A batch is applied at most once. A write to several vgroups is not atomic: a PartialError names
// the tables that were stored. A batch that is rejected because a schema was stale, or because the
// database was split, is built again and retried.
//
// Rows whose timestamps are ambiguous, or collide after rounding, are reported by a DiscardError.
//
// A host has one Writer. Its only state is a pool of buffers and a cache of schemas.
package ingest
