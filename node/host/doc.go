// Package host reconciles one data host with the cluster metadata. It bootstraps or joins a
// cluster, opens, creates and removes local replicas as the mnode's View specifies, sends status
// reports to the mnode leader, and forwards requests to the host that leads a group.
//
// Cluster-wide decisions belong to package mnode, and elections to package consensus. This package
// runs no SQL. It collects the inputs of the cluster status, which node/health/status evaluates.
//
// The host's durable state is its [record.Record], a small file that is replaced atomically. It holds the
// host's identity and the list of its replicas. If the Record lists a replica as created but the
// WAL does not contain it, the replica is lost. It is never recreated under its old ID (R40); the
// host reports the fault and serves its other replicas.
//
// A host is identified by the UUID of its data directory, so comments call that identity a
// "directory". Tags such as R40 cite docs/internals/quorum.md.
package host
