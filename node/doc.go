// Package node runs one data host. It wires together the WAL, the network, the Raft groups, the
// replicas and the HTTP server, starts them in dependency order and stops them in reverse order.
//
// It also contains the host-wide tasks that need several components: alarms and alert
// notifications, quotas, gossip, WAL retention for pipes, and metrics. Each background task is a
// component with its own goroutine and its own synchronization; Node.start lists them all.
// Membership is in node/host, the disk-full policy in node/disk, and the time in node/clock.
package node
