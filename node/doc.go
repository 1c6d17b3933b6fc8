// Package node runs one data host. It wires together the WAL, the network, the Raft groups, the
// replicas and the HTTP server, starts them in dependency order and stops them in reverse order.
//
// It also contains the host-wide background tasks: disk space monitoring, quotas, scrubbing,
// purging the trash, clock checks and alert notifications. The logic of every other component is
// in that component's package.
package node
