// Package pipes runs a host's share of the pipes, which replicate databases from a source cluster
// to a sink cluster. A pipe has one stream for each vgroup, which runs on that vgroup's leader.
//
// A host has one [Streams], whose state is in memory only. It starts and stops the streams
// (streams.go), connects them to their sinks over HTTP (client.go, sink.go), and reports their
// status to operators (report.go, status.go). [Retention] limits the WAL that they keep.
//
// At the sink, [GrantUpdater] and [LateDrops] deal with the tables and rows that a pipe removes.
//
// Package mnode/meta defines the pipes, package replication decides what a stream sends, and
// package node/api/pipe receives it at the sink.
package pipes
