// Package peer is the transport between the hosts of a cluster and its arbitrator. It defines the
// messages, their encoding (docs/internals/format/wire.md) and the connections.
//
// It makes no Raft decisions. It may drop, delay or duplicate messages, but never alters them.
//
// A peer is identified by its data directory, whose UUID is a hash of a public key. Two hosts
// keep three encrypted connections: [Beats] for urgent messages, [Bulk] for Raft appends, and one
// for remote calls. A host keeps only a Beats connection to an arbitrator.
//
// The handshake authenticates both directories and their cluster membership. It also compares
// each side's [Lineage] with earlier observations, to reject a stale data directory, such as one
// that was restored from a backup or cloned.
//
// The handshake also gives the peer a [Role]. Only a [Member] has proved the cluster's secret. Any other
// peer is untrusted: it has small limits, and may call at most the methods registered with [Net.HandleAll].
package peer
